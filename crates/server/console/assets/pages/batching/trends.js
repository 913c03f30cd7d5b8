// Plots of batch size and goodput. Nodes store no history of them, so the page samples its own.

import { card, fmt, h, plot } from "../../kit.js";
import { isSized } from "./lanes.js";

const MAX_SAMPLES = 150;
const MAX_SERIES = 6;
/** A longer interval between samples, as in a hidden tab, is drawn as a gap. */
const GAP_MS = 10_000;

export function trends() {
  /** @type {{at: number, lanes: Map<string, number[]>}[]} */
  const samples = [];
  const empty = "Collecting samples";
  const plots = [
    plot({ label: "Batch size", height: 160, empty }),
    plot({ label: "Goodput", format: fmt.rate, height: 160, empty }),
  ];
  const el = h(
    "div.grid",
    { hidden: true },
    card({ title: "Batch size", text: "Items per call, while this page is open" }, plots[0]),
    card({ title: "Goodput", text: "Successful items per second" }, plots[1]),
  );

  /** @param {any[]} lanes @param {number} at */
  function record(lanes, at) {
    if (at - (samples.at(-1)?.at ?? at) > GAP_MS) samples.push({ at: at - GAP_MS / 2, lanes: new Map() });
    samples.push({ at, lanes: new Map(lanes.map((lane) => [lane.name, [lane.stats.batch_size, lane.goodput]])) });
    samples.splice(0, samples.length - MAX_SAMPLES);
    el.hidden = !lanes.some(isSized);
  }

  /** Plots the first of these lanes. @param {any[]} lanes */
  function show(lanes) {
    const shown = lanes.filter(isSized).slice(0, MAX_SERIES);
    const times = samples.map(({ at }) => at);
    plots.forEach((chart, index) => {
      const values = (/** @type {string} */ name) => samples.map(({ lanes }) => lanes.get(name)?.[index] ?? null);
      chart.set(
        times,
        shown.map(({ name }) => ({ label: name, values: values(name) })),
      );
    });
  }

  return { el, record, show };
}
