// The table of a batch's messages or a queue's dead letters. The server filters and pages it.

import { api, badge, button, fmt, h, icon, query, segmented, table, update, userText } from "../../kit.js";
import { cursorPager } from "./cursor.js";
import { classTitle, whenChanged } from "./errors.js";
import { cost } from "./status.js";

const PAGE_SIZE = 25;

/** A filtered read may scan a whole batch, so it runs less often than the others. */
const REFRESH_MS = 5000;

/** The pause in typing after which a search starts. */
const TYPING_PAUSE_MS = 300;

/** A cell shows two lines, and a message can have megabytes. */
const CELL_CHARS = 300;

/** @type {Record<string, import("../../kit.js").Tone>} */
const TONES = { succeeded: "good", failed: "bad", running: "info", expired: "warn" };

/** @param {any} message */
const positionOf = (message) => Number(message.message_id.split("_")[2]) + 1;

/** @param {any} message */
export const messageName = (message) => message.custom_id ?? `#${positionOf(message)}`;

/** @param {any} message */
export function messageBadge({ status, refusal, finish_reason }) {
  if (refusal) return badge("Refused", "warn");
  if (["length", "max_tokens", "max_output_tokens"].includes(finish_reason)) return badge("Truncated", "warn");
  return badge(fmt.words(status), TONES[status]);
}

/** @param {any} message */
function outcome({ error_message, refusal, result, waiting_reason, tool_calls, response }) {
  return (
    error_message ||
    refusal ||
    result ||
    waiting_reason ||
    (tool_calls ? "(tool call)" : response ? "(structured response)" : "")
  );
}

/**
 * @param {import("../../kit.js").Page} page
 * @param {object} options
 * @param {string} options.label
 * @param {string} options.path The route that lists the messages.
 * @param {boolean} [options.onlyFailed]
 * @param {string} options.queue The name of the messages' queue.
 * @param {() => unknown} options.version Changes whenever a message ends or is retried.
 */
export function messageList(page, { label, path, onlyFailed = false, queue, version }) {
  const open = async (/** @type {any} */ message) => (await import("./message.js")).showMessage(message, queue);
  const pager = cursorPager({
    param: "after",
    size: PAGE_SIZE,
    back: "Previous",
    forward: "Next",
    onMove: () => poll.refresh(),
  });
  const empty = { icon: "inbox", title: "", text: "" };
  const rows = table({
    id: "messages",
    label,
    key: (message) => message.message_id,
    columns: columns(open, onlyFailed),
    pageSize: PAGE_SIZE,
    empty,
  });
  const [choices, body] = [h("div.row"), h("div", rows, pager)];
  const el = h("div", h("div.batches-toolbar.row.between", searchBox(page, pager.restart), choices), body);

  function showChoices() {
    const name = query.get("class");
    const states = ["waiting", "running", "succeeded", "failed", "cancelled", "expired"];
    /** @type {[string, string][]} */
    const options = states.map((state) => [state, fmt.words(state)]);
    update(
      choices,
      name
        ? button(`Only: ${classTitle(name)}`, { small: true, icon: "x", onclick: () => showClass("") })
        : !onlyFailed &&
            segmented({ label: "Status", param: "state", options: [["", "All"], ...options], onChange: pager.restart }),
    );
  }

  /** @param {string} name An error class, or "" for all messages. */
  function showClass(name) {
    query.set({ class: name, state: "" });
    showChoices();
    pager.restart();
    el.querySelector("input")?.focus();
  }

  const filters = () => {
    const [search, error_class, state] = ["search", "class", "state"].map((name) => query.get(name) || undefined);
    return { search, error_class, state: onlyFailed ? undefined : error_class ? "failed" : state };
  };
  const read = () => api.get(path, { ...filters(), ...pager.params() }, { timeoutMs: 60_000 });
  const scan = whenChanged(read);
  const poll = page.poll(
    () => (isReusable(filters()) ? scan(`${version()} ${location.search}`) : read()),
    (/** @type {{messages: any[]}} */ { messages }) => {
      const isClean = onlyFailed && !query.get("after") && !Object.values(filters()).some(Boolean);
      empty.title = isClean ? "No dead letters" : "No matching messages";
      empty.text = isClean
        ? "Messages that fail their last attempt appear here, and you can run them again."
        : "Change the search or the filter.";
      rows.set(messages.slice(0, PAGE_SIZE));
      pager.set(
        messages.map((message) => message.message_id),
        "Search covers every page. Sorting applies to this page.",
      );
    },
    { every: REFRESH_MS, into: body },
  );
  showChoices();
  return { el, showClass, refresh: poll.refresh };
}

/**
 * Returns whether a read is reused until a message ends. Messages start without changing any count.
 * @param {{search?: string, error_class?: string, state?: string}} filters
 */
const isReusable = ({ search, error_class, state }) =>
  Boolean(search || error_class || (state && state !== "waiting" && state !== "running"));

/**
 * @param {import("../../kit.js").Page} page
 * @param {() => void} onSearch
 */
function searchBox(page, onSearch) {
  const input = h("input", {
    type: "search",
    "aria-label": "Search messages",
    placeholder: "Search prompts, results and IDs",
    value: query.get("search"),
  });
  let timer = 0;
  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = window.setTimeout(() => {
      query.set({ search: input.value.trim() });
      onSearch();
    }, TYPING_PAUSE_MS);
  });
  page.onLeave(() => clearTimeout(timer));
  return h("div.search", icon("search"), input);
}

/**
 * @param {(message: any) => unknown} open
 * @param {boolean} onlyFailed
 * @returns {import("../../kit.js").Column<any>[]}
 */
function columns(open, onlyFailed) {
  const excerpt = (/** @type {string} */ text) => h("div.batches-excerpt", { dir: "auto" }, text.slice(0, CELL_CHARS));
  const prompt = (/** @type {any} */ message) =>
    message.prompt ?? (message.results_expired ? "(expired)" : "(request body)");
  return [
    {
      id: "id",
      title: "Message",
      width: "12%",
      value: positionOf,
      cell: (message) =>
        h("button.batches-open", { type: "button", onclick: () => open(message) }, userText(messageName(message))),
    },
    onlyFailed
      ? {
          id: "class",
          title: "Class",
          value: (message) => message.error_class,
          cell: (message) => badge(classTitle(message.error_class), "bad"),
        }
      : { id: "status", title: "Status", value: (message) => message.status, cell: messageBadge },
    {
      id: "prompt",
      title: "Prompt",
      width: "32%",
      wrap: true,
      value: prompt,
      cell: (message) => excerpt(prompt(message)),
    },
    {
      id: "result",
      title: onlyFailed ? "Error" : "Result",
      width: "34%",
      wrap: true,
      value: outcome,
      cell: (message) => excerpt(outcome(message)),
    },
    onlyFailed
      ? { id: "attempts", title: "Attempts", numeric: true, optional: true, value: (message) => message.attempts }
      : {
          id: "cost",
          title: "Cost",
          numeric: true,
          optional: true,
          value: (message) => message.cost_micros,
          cell: (message) => (message.provider ? cost(message.cost_micros) : "–"),
        },
  ];
}
