// Shows what an upload would submit: its first rows, its first prompt and its estimated cost.

import { button, disclosure, emptyState, facts, fmt, h, notice, update, userText } from "../../kit.js";
import { cost, sentence } from "./status.js";
import { send } from "./submission.js";

/** Each estimate uploads the whole file, so a larger file is estimated only on request. */
const AUTO_ESTIMATE_BYTES = 8 << 20;

/** The pause in typing after which the estimate is updated. */
const TYPING_PAUSE_MS = 400;

/**
 * Keeps the first rows, the column buttons and the estimate in step with the form.
 * @param {import("../../kit.js").Field} prompt
 */
export function livePreview(prompt) {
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
    if (signal.aborted) return;
    showTable(table);
    const view = await send("/estimate", values, { signal }).then(estimateView, problemView);
    if (!signal.aborted) showEstimate(view);
  }

  /** @param {{columns: string[], rows: string[][]} | null} table */
  function showTable(table) {
    const names = table?.columns.filter(Boolean) ?? [];
    update(sample, table && names.length > 0 && sampleTable(table));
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
  return { el: h("div.stack.batches-preview", sample, estimate), columns, schedule, stop: () => current.abort() };
}

/** @param {Error & {field?: string}} error */
function problemView({ field, message }) {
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

/** @param {{columns: string[], rows: string[][]}} preview */
function sampleTable({ columns, rows }) {
  const head = h(
    "tr",
    columns.map((name) => h("th", { scope: "col" }, userText(name || "(no name)"))),
  );
  const body = rows.map((row) =>
    h(
      "tr",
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
  /** @type {{notes?: string[], skipped?: {line: number, error: string}[]}} */
  const { notes = [], skipped = [] } = estimate;
  const list = (/** @type {string[]} */ lines) =>
    h(
      "ul.batches-notes",
      lines.map((line) => h("li", line)),
    );
  const output = estimate.max_output_tokens === null ? "" : `, up to ${fmt.compact(estimate.max_output_tokens)} output`;
  return h(
    "div.batches-estimate.stack.tight",
    facts([
      ["Ready to submit", fmt.count(estimate.messages, "message")],
      ["Tokens", `About ${fmt.compact(estimate.input_tokens)} input${output}`],
      ["Estimated cost", costRange(estimate)],
      estimate.first_prompt !== null && [
        "First prompt",
        h("div.prose.batches-prompt", { dir: "auto", tabindex: "0" }, estimate.first_prompt),
      ],
    ]),
    skipped.length > 0 &&
      notice(
        "warn",
        `${fmt.count(estimate.skipped_count, "invalid row")} will be skipped`,
        list(skipped.slice(0, 10).map(({ line, error }) => `Row ${line}: ${error}`)),
      ),
    notes.length > 0 && disclosure("How the file was read", list(notes.map(sentence))),
  );
}

/** @param {any} estimate */
function costRange({ input_cost_micros: least, max_cost_micros: most }) {
  if (least === null) return "Unknown, because the model has no price";
  if (most === null) return `${cost(least)} plus output. Set the maximum output for an upper bound.`;
  return `${cost(least)} to ${cost(most)}`;
}
