// The calls of each model.
import { curl, fmt, h, table, userText } from "../../kit.js";
import { dollars } from "../spend/amounts.js";
import { cachedCount, errorCount } from "./usage.js";
/** @import { Column } from "../../kit.js" */

const ERRORS = new Map([
  ["limited", "rate limited"],
  ["provider", "at the provider"],
  ["timeout", "timed out"],
  ["broken_off", "interrupted"],
]);

/**
 * @param {string} title
 * @param {(model: any) => number} value
 * @param {(value: number) => string} format
 * @returns {Column<any>}
 */
const figure = (title, value, format = fmt.compact) => ({
  id: title.toLowerCase(),
  title,
  numeric: true,
  value,
  cell: (model) => format(Number(value(model))),
});

/** @param {any} model */
function errors(model) {
  const classes = Object.entries(model.errors).map(
    ([name, count]) => `${fmt.compact(count)} ${ERRORS.get(name) ?? name}`,
  );
  return classes.length ? classes.map((text) => h("div.text-bad", text)) : "0";
}

export const modelTable = () =>
  table({
    label: "Models",
    key: ({ provider, model }) => `${provider}/${model}`,
    filter: "Filter models",
    search: (model) => model.provider,
    sort: "-cost",
    pageSize: 10,
    columns: [
      {
        id: "model",
        title: "Model",
        value: ({ model }) => model,
        cell: ({ model, provider }) => [
          userText(model || "Unknown model"),
          h("div.sub", provider || "Reached no provider"),
        ],
      },
      figure("Calls", (model) => model.calls),
      { ...figure("Errors", errorCount), cell: errors },
      { ...figure("Retries", (model) => model.retries), optional: true },
      figure(
        "Latency",
        (model) => model.recent_latency_ms,
        (ms) => fmt.duration(ms || null),
      ),
      { ...figure("Cached", cachedCount), optional: true },
      { ...figure("Deduplicated", (model) => model.sources.shared ?? 0), optional: true },
      figure("Tokens", (model) => model.tokens),
      figure("Cost", (model) => model.cost_micros, dollars),
    ],
    empty: {
      icon: "terminal",
      title: "No calls yet",
      text: "Send one through the proxy, with the name of one of your provider's models.",
      command: curl("POST", "/openai/v1/chat/completions", {
        model: "MODEL",
        messages: [{ role: "user", content: "Hello" }],
      }),
    },
  });
