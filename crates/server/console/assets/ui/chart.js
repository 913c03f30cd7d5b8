// Draws a plot's data with uPlot.

import { loadScript, loadStyles } from "../lib/assets.js";
import { h, update } from "../lib/dom.js";
import * as fmt from "../lib/format.js";

/** @typedef {import("./plot.js").PlotData} PlotData */
/** @typedef {Required<Omit<import("./plot.js").PlotOptions, "label" | "empty">>} Look */

await Promise.all([loadScript("vendor/uPlot.iife.min.js"), loadStyles("vendor/uPlot.min.css")]);
const { uPlot } = /** @type {any} */ (window);

const DAY_MS = 86_400_000;

/** @param {string} name */
const themed = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

/** Returns a function that draws data into `el`. @param {HTMLElement} el @param {Look} look */
export function chart(el, look) {
  /** @type {any} */
  let instance;
  /** @type {PlotData | undefined} */
  let data;
  let drawnShape = "";

  // uPlot listens on the window, so the instance is destroyed when the element is hidden or removed.
  function draw() {
    const width = el.clientWidth;
    const styles = data?.series.map(({ color, dashed }) => [themed(color), dashed]) ?? [];
    const shape = width && styles.length ? String([width, themed("--border"), styles]) : "";
    if (shape !== drawnShape) {
      instance?.destroy();
      instance = undefined;
      drawnShape = shape;
    }
    if (!shape || !data) return removeEventListener("console:theme", draw);

    addEventListener("console:theme", draw);
    const values = data.series.map((series) => series.values);
    const columns = [data.times, ...(look.kind === "bars" ? stacked(values) : values).reverse()];
    if (instance) instance.setData(columns);
    else instance = new uPlot({ width, ...settings(look, () => /** @type {PlotData} */ (data)) }, columns, el);
  }

  new ResizeObserver(draw).observe(el);
  return (/** @type {PlotData} */ next) => {
    data = next;
    draw();
  };
}

/** Returns running totals. They are drawn in reverse, so that lower bars cover taller ones. @param {(number | null)[][]} columns */
function stacked(columns) {
  const totals = columns[0].map(() => 0);
  return columns.map((values) => values.map((value, index) => (value ? (totals[index] += value) : null)));
}

/** @param {Look} look @param {() => PlotData} current */
function settings(look, current) {
  const axis = { stroke: themed("--muted"), font: `11px ${themed("--sans")}`, ticks: { show: false } };
  /** @type {(plot: unknown, min: number, max: number) => number[]} */
  const valueRange = (_, __, max) => [0, (Math.max(current().bounds.max ?? 0, max) || 1) * 1.1];
  /** @type {(plot: unknown, ticks: number[]) => string[]} */
  const valueLabels = (_, ticks) => ticks.map((tick) => (tick ? look.format(tick) : "0"));
  /** @type {(plot: unknown, labels?: string[]) => number} */
  const valueWidth = (_, labels) => 12 + 6.5 * Math.max(4, ...(labels ?? []).map((label) => label.length));

  return {
    height: look.height,
    ms: 1,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: look.kind === "bars" ? { show: false } : { size: 7 } },
    scales: { x: { time: !look.days, range: () => timeRange(look, current()) }, y: { range: valueRange } },
    axes: [
      { ...axis, ...timeAxis(look), size: 26, space: 76, grid: { show: false } },
      { ...axis, values: valueLabels, size: valueWidth, space: 36, grid: { stroke: themed("--border"), width: 1 } },
    ],
    series: [
      {},
      ...current()
        .series.map((series) => seriesStyle(look, series))
        .reverse(),
    ],
    hooks: tooltipHooks(look, current),
  };
}

/** @param {Look} look @param {PlotData} data */
function timeRange({ kind, days }, { times, bounds }) {
  const step = days ? DAY_MS : times[1] - times[0] || 10_000;
  const margin = kind === "bars" || times.length < 2 ? step / 2 : 0;
  return [(bounds.from ?? times[0]) - margin, (bounds.to ?? times[times.length - 1]) + margin];
}

/** @param {Look} look */
function timeAxis({ days }) {
  /** @type {(plot: unknown, ticks: number[], axis: number, space: number, stepMs: number) => string[]} */
  const values = (_, ticks, _axis, _space, stepMs) =>
    ticks.map((tick) => {
      if (stepMs >= DAY_MS) return (days ? fmt.date(tick) : fmt.dateTime(tick)).split(",")[0];
      return tick % 1000 ? "" : fmt.time(tick).slice(0, stepMs < 60_000 ? 8 : 5);
    });
  return days ? { values, incrs: [1, 2, 3, 7, 14, 30, 90, 365].map((count) => count * DAY_MS) } : { values };
}

/** @param {Look} look @param {PlotData["series"][0]} series */
function seriesStyle({ kind }, { color, dashed }) {
  const stroke = themed(color);
  if (kind === "bars")
    return { fill: stroke, width: 0, points: { show: false }, paths: uPlot.paths.bars({ size: [0.72, 56] }) };

  /** A value between two gaps has no line, so it gets a dot. @type {(plot: {data: unknown[][]}, series: number) => number[]} */
  const isolated = ({ data }, series) =>
    data[series].flatMap((value, index, all) =>
      value != null && all[index - 1] == null && all[index + 1] == null ? index : [],
    );
  return {
    stroke,
    width: 1.5,
    dash: dashed ? [5, 4] : [],
    fill: kind === "area" && !dashed ? `${stroke}1f` : undefined,
    points: { show: false, filter: isolated, size: 4, fill: stroke },
  };
}

/** @param {Look} look @param {() => PlotData} current */
function tooltipHooks({ format, days }, current) {
  const el = h("div.plot-tooltip", { hidden: true });

  /** @param {{cursor: {idx: number | null, left: number}, over: HTMLElement}} plot */
  function show({ cursor: { idx, left }, over }) {
    el.hidden = idx == null;
    if (idx == null) return;
    const { times, series } = current();
    const rows = series.map(({ label, color, values }) =>
      h(
        "div",
        h("span.dot", { style: { background: `var(${color})` } }),
        h("bdi.clip", label),
        h("b", values[idx] == null ? "–" : format(values[idx])),
      ),
    );
    update(el, h("p.muted", (days ? fmt.date : fmt.dateTime)(times[idx])), rows);
    over.append(el);
    el.style.left = `${left + el.offsetWidth + 12 < over.clientWidth ? left + 12 : Math.max(-40, left - el.offsetWidth - 12)}px`;
  }

  return { setCursor: [show] };
}
