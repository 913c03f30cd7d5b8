// Presents recorded counts, and states what the recording lacks.

import { fmt, h, notice } from "../../kit.js";

/** Counts the requests that a limit denied, or would have denied outside shadow mode. @param {any} counts */
export const overLimit = (counts) => (counts ? counts.denied + counts.shadow_denied : 0);

/** @param {any} counts */
export function denials(counts, format = fmt.number) {
  if (!overLimit(counts)) return h("span.muted", format(0));
  const text = format(overLimit(counts));
  return counts.denied ? h("span.text-bad", text) : h("span.text-warn", text, h("span.sub", "in shadow"));
}

/** @param {any} series @param {(count: number, index: number) => number | null} scale @returns {import("../../kit.js").Series[]} */
export function outcomes(series, scale) {
  /** @type {import("../../kit.js").Series[]} */
  const lines = [
    { label: "Allowed", tone: "info", values: series.allowed.map(scale) },
    { label: "Denied", tone: "bad", values: series.denied.map(scale) },
    { label: "Would deny", tone: "warn", values: series.shadow_denied.map(scale) },
  ];
  return series.shadow_denied.some(Boolean) ? lines : lines.slice(0, 2);
}

/** @param {unknown[]} ids */
const nodes = (ids) => `${ids.length > 1 ? "nodes" : "node"} ${ids.join(", ")}`;

/** @param {any} coverage */
export function coverageNotice({ missing_nodes = [], disabled_nodes = [], sampled } = {}) {
  const gaps = [
    missing_nodes.length > 0 && `The requests of ${nodes(missing_nodes)} could not be read. `,
    disabled_nodes.length > 0 && `Recording is off on ${nodes(disabled_nodes)} (metrics.record_decisions). `,
  ];
  const sampling = sampled && "At this request rate, nodes record a sample of their decisions.";
  if (gaps.some(Boolean)) return notice("warn", "Traffic data is incomplete", gaps, sampling);
  return sampling && notice("neutral", "Counts are estimates", sampling);
}
