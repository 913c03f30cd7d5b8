// The result of a replay: the current limits next to the draft.

import { card, emptyState, fmt, h, notice, plot, stats, table, userText } from "../../kit.js";
import { keyText } from "../limits/describe.js";
import { coverageNotice, denials, outcomes, overLimit } from "../limits/recording.js";

/** @param {any} report */
export function comparison(report) {
  const notes = [
    coverageNotice(report.coverage),
    report.notes.length > 0 && notice("neutral", "About this replay", report.notes.join(" ")),
  ];
  if (!report.matched) {
    const text = report.requests
      ? `The limit matches none of ${fmt.count(report.requests, "request")}. Check its conditions, prefix and unit.`
      : "Send some requests, or upload an access log.";
    return h("div.stack", card({}, emptyState({ icon: "search", title: "No requests to replay", text })), notes);
  }
  return h("div.stack", totals(report), plots(report), notes, affectedKeys(report.keys));
}

/** @param {any} report */
function totals({ matched, requests, newly_denied, newly_allowed }) {
  const share = (/** @type {number} */ count) => `${fmt.percent(count / matched)} of matching`;
  return stats([
    { label: "Matching requests", value: fmt.number(matched), hint: `of ${fmt.number(requests)} replayed` },
    {
      label: "Newly denied",
      value: fmt.number(newly_denied),
      hint: share(newly_denied),
      tone: newly_denied ? "bad" : undefined,
    },
    {
      label: "Newly allowed",
      value: fmt.number(newly_allowed),
      hint: share(newly_allowed),
      tone: newly_allowed ? "good" : undefined,
    },
  ]);
}

/** Both plots stack the same requests, so they have the same scale. @param {any} report */
function plots({ current, proposed, matched, start_ms, step_ms }) {
  const times = Array.from(current.series.allowed, (_, index) => start_ms + index * step_ms);

  /** @param {string} title @param {any} side */
  function draw(title, { total, series }) {
    const chart = plot({ label: `${title}: requests per ${fmt.duration(step_ms)}`, kind: "bars", height: 170 });
    chart.set(
      times,
      outcomes(series, (count) => count),
    );
    const inShadow = total.shadow_denied ? `, ${fmt.number(total.shadow_denied)} more in shadow` : "";
    return card(
      { title, text: `${fmt.number(total.denied)} denied (${fmt.percent(total.denied / matched)})${inShadow}` },
      chart,
    );
  }

  return h("div.grid", draw("Current limits", current), draw("With your draft", proposed));
}

/** @param {any[]} keys */
function affectedKeys(keys) {
  const list = table({
    id: "affected",
    label: "Most affected keys",
    key: keyText,
    pageSize: 5,
    columns: /** @type {import("../../kit.js").Column[]} */ ([
      { id: "key", title: "Key", value: keyText, cell: (key) => userText(keyText(key)) },
      {
        id: "current",
        title: "Denied now",
        numeric: true,
        value: (key) => overLimit(key.current),
        cell: (key) => denials(key.current),
      },
      {
        id: "draft",
        title: "With draft",
        numeric: true,
        value: (key) => overLimit(key.proposed),
        cell: (key) => denials(key.proposed),
      },
    ]),
    empty: { icon: "check", title: "No key is affected" },
  });
  list.set(keys);
  return card({ title: "Most affected keys", flush: true }, list);
}
