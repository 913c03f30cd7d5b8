// A time series plot with a legend and a text alternative. The drawing code loads on first use.

import { h, update } from "../lib/dom.js";
import * as fmt from "../lib/format.js";

/** @typedef {{label: string, values: (number | null)[], tone?: import("./indicators.js").Tone, dashed?: boolean}} Series */
/** @typedef {{from?: number, to?: number, max?: number}} Bounds */
/** @typedef {{times: number[], series: (Series & {color: string})[], bounds: Bounds}} PlotData */
/**
 * @typedef {object} PlotOptions
 * @property {string} label
 * @property {"line" | "area" | "bars"} [kind] Bars are stacked.
 * @property {(value: number) => string} [format]
 * @property {number} [height]
 * @property {boolean} [days] Each point is a UTC day.
 * @property {string} [empty]
 */

/** @param {PlotOptions} options */
export function plot({
  label,
  kind = "line",
  format = fmt.compact,
  height = 200,
  days = false,
  empty = "No data yet",
}) {
  const canvas = h("div.plot-canvas", { role: "img", "aria-label": label, style: { height: `${height}px` } });
  const message = h("div.plot-message");
  const legend = h("div.legend");
  const hidden = new Set();
  /** @type {PlotData} */
  let data = { times: [], series: [], bounds: {} };
  /** @type {Promise<(data: PlotData) => void> | undefined} */
  let renderer;

  function draw() {
    const hasData = data.series.some(({ values }) => values.some((value) => value != null));
    update(message, !hasData && empty);
    update(legend, hasData && data.series.map(legendEntry));
    canvas.ariaLabel = `${label}. ${hasData ? data.series.map((series) => summary(series, format)).join(" ") : empty}`;
    if (!hasData && !renderer) return;

    renderer ??= import("./chart.js").then(({ chart }) => chart(canvas, { kind, format, height, days }));
    renderer.then(
      (render) => render({ ...data, series: data.series.filter(({ label }) => hasData && !hidden.has(label)) }),
      () => update(message, "The plot failed to load. Reload the page."),
    );
  }

  /** @param {PlotData["series"][0]} series */
  function legendEntry({ label, color }) {
    const onclick = () => {
      if (!hidden.delete(label)) hidden.add(label);
      draw();
    };
    const dot = h("span.dot", { style: { background: `var(${color})` } });
    return h("button", { type: "button", "aria-pressed": !hidden.has(label), onclick }, dot, h("bdi.clip", label));
  }

  /** @param {number[]} times Unix milliseconds, ascending. @param {Series[]} series @param {Bounds} [bounds] */
  function set(times, series, bounds = {}) {
    const colored = series.map((one, index) => ({
      ...one,
      values: times.map((_, point) => (one.values[point] == null ? null : Number(one.values[point]))),
      color: one.tone ? `--${one.tone}-mark` : `--series-${(index % 8) + 1}`,
    }));
    data = { times, series: colored, bounds };
    draw();
  }

  return { el: h("div.plot", canvas, message, legend), set };
}

/** @param {Series} series @param {(value: number) => string} format */
function summary({ label, values }, format) {
  const known = values.filter((value) => value != null);
  if (!known.length) return `${label}: no data.`;
  return `${label}: latest ${format(known[known.length - 1])}, peak ${format(Math.max(...known))}.`;
}
