// Compact displays of a status or a quantity.

import { h, svg } from "../lib/dom.js";
import * as fmt from "../lib/format.js";

/** @typedef {import("../lib/dom.js").Child} Child */
/** @typedef {"good" | "warn" | "bad" | "info" | "neutral"} Tone */
/** @typedef {{label: string, value: Child, hint?: Child, tone?: Tone, spark?: (number | null)[]}} Stat */

/** @param {Child} text @param {Tone} [tone] */
export const badge = (text, tone = "neutral") => h(`span.badge.${tone}`, text);

/** @param {(Stat | false | null | undefined)[]} tiles */
export const stats = (tiles) =>
  h(
    "dl.stats",
    tiles.map((tile) => tile && stat(tile)),
  );

/** @param {Stat} tile */
const stat = ({ label, value, hint, tone, spark }) =>
  h(
    "div.stat",
    h("dt", label),
    h("dd.stat-value", h("span", { class: tone && `text-${tone}` }, value), spark && sparkline(spark, { tone })),
    hint && h("dd.sub", hint),
  );

/** @param {number} fraction @param {{label: string, text?: Child, tone?: Tone}} options */
export function meter(fraction, { label, text, tone = fraction >= 1 ? "bad" : fraction >= 0.8 ? "warn" : "info" }) {
  const percent = Math.max(0, Math.min(100, fraction * 100 || 0));
  const fill = h(`span.${tone}`, { style: { width: `${percent}%` } });
  return h(
    "div.meter",
    text && h("span.meter-text", text),
    h("span.track", { role: "meter", "aria-label": label, "aria-valuenow": Math.round(percent) }, fill),
  );
}

/** Shows the parts of a total as one bar with a legend. @param {{label: string, value: number, tone?: Tone}[]} parts */
export function segments(parts) {
  const bars = parts.map(
    ({ value, tone = "neutral" }) => value > 0 && h(`span.${tone}`, { style: { flex: `${value} 0 3px` } }),
  );
  const legend = parts.map(({ label, value, tone = "neutral" }) =>
    h("span", h(`span.dot.${tone}`), label, " ", h("b", fmt.number(value))),
  );
  return h("div.segments.stack.tight", h("span.track", bars), h("div.legend", legend));
}

/** A decorative trend line. Show the current value as text next to it. @param {(number | null)[]} values @param {{tone?: Tone}} [options] */
export function sparkline(values, { tone = "info" } = {}) {
  const max = Math.max(...values.map(Number)) || 1;
  const steps = values.map((value, index) => {
    if (value == null) return "";
    const x = (80 * index) / Math.max(1, values.length - 1);
    return `${values[index - 1] == null ? "M" : "L"}${x.toFixed(1)} ${(22 - (20 * Number(value)) / max).toFixed(1)}`;
  });
  const attributes = {
    class: `sparkline ${tone}`,
    viewBox: "0 0 80 24",
    preserveAspectRatio: "none",
    "aria-hidden": "true",
  };
  return svg("svg", attributes, svg("path", { d: steps.join("") }));
}
