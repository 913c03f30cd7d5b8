// Shows what an upload would submit: its first rows, its first prompt and its estimated cost.

import { button, disclosure, emptyState, facts, fmt, h, notice, update, userText } from "../../kit.js";
import { lineNumbers } from "./lines.js";
import { cost, sentence } from "./status.js";
import { InvalidRows, send } from "./submission.js";

/** Each estimate uploads the whole file, so a larger file is estimated only on request. */
const AUTO_ESTIMATE_BYTES = 8 << 20;

/** The pause in typing after which the estimate is updated. */
const TYPING_PAUSE_MS = 400;

/** The file options that some files cannot be read without. */
const REQUIRED_OPTIONS = ["encoding", "hidden_rows", "sheet"];

/**
 * Keeps the first rows, the column buttons and the estimate in step with the form.
 * @param {import("../../kit.js").Field} prompt
 * @param {import("../../kit.js").Field} model
 * @param {import("../../kit.js").Field} encoding Its section is revealed when the file needs one of the options.
 */
export function livePreview(prompt, model, encoding) {
  const [sample, columns] = [h("div.batches-slot"), h("div.batches-slot.batches-columns.row")];
  const estimate = h("div.batches-slot", { role: "status" });
  /** @type {File | undefined} */
  let file;
  let current = new AbortController();

  /** @type {(values: any, signal: AbortSignal) => Promise<void>} */
  async function load(values, signal) {
    // The template helps to find the sheet and the header, but may be incomplete. The estimate reports any error.
    const table = await send("/preview", values, { signal })
      .catch(() => send("/preview", { ...values, prompt: "" }, { signal }))
      .catch(() => null);
    const lines = table ? await lineNumbers(values.file, table).catch(() => []) : [];
    if (signal.aborted) return;
    showTable(table, lines);
    const result = await send("/estimate", values, { signal }).catch((error) => error);
    if (signal.aborted) return;
    model.report(result.field === "model" ? result.message : "");
    if (REQUIRED_OPTIONS.includes(result.field)) encoding.el.closest("details")?.setAttribute("open", "");
    showEstimate(result instanceof Error ? problemView(result) : estimateView(result));
  }

  /** Lists the invalid rows of a failed submission, because a large file has no estimate yet. @param {Error} error */
  function rethrow(error) {
    if (error instanceof InvalidRows) showEstimate(problemView(error));
    throw error;
  }

  /** @param {{columns: string[], rows: string[][]} | null} table @param {number[]} lines */
  function showTable(table, lines = []) {
    const names = table?.columns.filter(Boolean) ?? [];
    update(sample, table && names.length > 0 && sampleTable(table, lines));
    update(
      columns,
      names.length > 0 && h("span.muted.small", "Insert a column"),
      names.map((name) => button(name, { small: true, onclick: () => insert(prompt, `{${name}}`) })),
    );
  }

  /** @param {import("../../kit.js").Child} view */
  function showEstimate(view) {
    estimate.classList.remove("batches-outdated");
    update(estimate, view);
  }

  /** @param {any} values */
  function schedule(values) {
    current.abort();
    const { signal } = (current = new AbortController());
    if (values.file !== file) showTable(null);
    file = values.file;

    if (!values.file || !values.queue) {
      showEstimate(
        emptyState({
          icon: "eye",
          title: "Preview",
          text: `Choose a ${values.file ? "queue" : "file"} to see the first rows, the first prompt and the estimated cost.`,
        }),
      );
    } else if (values.file.size > AUTO_ESTIMATE_BYTES) {
      showEstimate(button("Preview and estimate", { onclick: () => load(values, signal) }));
    } else {
      estimate.classList.add("batches-outdated");
      setTimeout(() => signal.aborted || load(values, signal), TYPING_PAUSE_MS);
    }
  }

  schedule({});
  return {
    el: h("div.stack.batches-preview", sample, estimate),
    columns,
    schedule,
    rethrow,
    stop: () => current.abort(),
  };
}

/** @param {string[]} lines */
const list = (lines) =>
  h(
    "ul.batches-notes",
    lines.map((line) => h("li", sentence(line))),
  );

/** @param {Error & {field?: string}} error */
function problemView(error) {
  const { field, message } = error;
  if (error instanceof InvalidRows) {
    const advice = "Correct the file or the template, or select “Skip invalid rows”.";
    return notice("warn", fmt.count(error.count, "invalid row"), list(error.problems), advice);
  }
  if (field === "model") return notice("info", "The estimate needs a model");
  if (field === "column")
    return notice(
      "info",
      "Write a prompt template",
      "Insert at least one column to see the first prompt and the cost.",
    );
  return notice("warn", "This batch is not ready", h("span.prose", sentence(message)));
}

/**
 * Inserts text at the cursor of a text area.
 * @param {import("../../kit.js").Field} field
 * @param {string} text
 */
function insert(field, text) {
  const area = /** @type {HTMLTextAreaElement} */ (field.el.querySelector("textarea"));
  area.setRangeText(text, area.selectionStart, area.selectionEnd, "end");
  area.focus();
  area.dispatchEvent(new Event("input", { bubbles: true }));
}

/** @param {{columns: string[], rows: string[][]}} preview @param {number[]} lines */
function sampleTable({ columns, rows }, lines) {
  const head = h(
    "tr",
    lines.length > 0 && h("th", { scope: "col" }, "Line"),
    columns.map((name) => h("th", { scope: "col" }, userText(name || "(no name)"))),
  );
  const body = rows.map((row, index) =>
    h(
      "tr",
      lines.length > 0 && h("td.num", lines[index]),
      row.map((cell) => h("td", userText(cell))),
    ),
  );
  return h(
    "div.batches-sample",
    { role: "region", "aria-label": "First rows", tabindex: "0" },
    h("table", h("thead", head), h("tbody", body)),
  );
}

/** @param {any} estimate */
function estimateView(estimate) {
  /** @type {{notes?: string[], warnings?: string[], skipped?: {line: number, error: string}[]}} */
  const { notes = [], warnings = [], skipped = [] } = estimate;
  const output = estimate.max_output_tokens === null ? "" : `, up to ${fmt.compact(estimate.max_output_tokens)} output`;
  const rounds = estimate.batch_api_rounds ?? 0;
  const direct = costRange(estimate.input_cost_micros, estimate.max_cost_micros);
  const batched = costRange(estimate.batch_api_input_cost_micros, estimate.batch_api_max_cost_micros);
  return h(
    "div.batches-estimate.stack.tight",
    facts([
      ["Ready to submit", fmt.count(estimate.messages, "message")],
      ["Tokens", `About ${fmt.compact(estimate.input_tokens)} input${output}`],
      ["Estimated cost", estimate.uses_batch_api ? batched : direct],
      estimate.batch_api_input_cost_micros !== null &&
        (estimate.uses_batch_api ? ["Without the batch API", direct] : ["With the batch API", batched]),
      rounds > 0 && ["Duration", `${fmt.count(rounds, "round")} of up to a day`],
      estimate.first_prompt !== null && [
        "First prompt",
        h("div.prose.batches-prompt", { dir: "auto", tabindex: "0" }, estimate.first_prompt),
      ],
    ]),
    warnings.length > 0 && notice("warn", "Some messages would not run", list(warnings)),
    skipped.length > 0 &&
      notice(
        "warn",
        `${fmt.count(estimate.skipped_count, "invalid row")} will be skipped`,
        list(skipped.slice(0, 10).map(({ line, error }) => `Line ${line}: ${error}`)),
      ),
    notes.length > 0 && disclosure("How the file was read", list(notes)),
  );
}

/**
 * @param {number | null} least
 * @param {number | null} most
 */
function costRange(least, most) {
  if (least === null) return "Unknown, because the model has no price";
  if (most === null) return `${cost(least)} plus output. Set the maximum output for an upper bound.`;
  return `${cost(least)} to ${cost(most)}`;
}
