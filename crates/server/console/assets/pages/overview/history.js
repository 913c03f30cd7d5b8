// Plots of the recent decision rates and latency.

import { api, card, fmt, h, plot, segmented, update } from "../../kit.js";

const RANGES = [
  ["300", "5 min"],
  ["900", "15 min"],
  ["3600", "1 hour"],
];

/** @param {import("../../kit.js").Page} page @param {() => unknown} onLoad */
export function historyPlots(page, onLoad) {
  const decisions = plot({ label: "Decisions per second", kind: "area", height: 210 });
  const latency = plot({ label: "Latency", format: fmt.duration, height: 210, empty: "No decisions in this period" });
  let isIdle = false;
  const coverage = h("div.sub");
  const el = h(
    "div.grid",
    card({ title: "Decisions per second" }, decisions, coverage),
    card({ title: "Latency" }, latency),
  );
  const range = segmented({
    label: "Time range",
    param: "range",
    options: RANGES,
    value: "3600",
    onChange: () => void poll.refresh(),
  });

  /** @param {Record<string, number[]>} history */
  function show({ at_ms, allowed, denied, degraded, failed, p50_ms, p99_ms, nodes }) {
    /** @type {import("../../kit.js").Series[]} */
    const rates = [
      { label: "Allowed", values: allowed, tone: "info" },
      { label: "Denied", values: denied, tone: "bad" },
    ];
    if (degraded.some(Boolean)) rates.push({ label: "Degraded", values: degraded, tone: "warn" });
    if (failed.some(Boolean)) rates.push({ label: "Failed", values: failed, tone: "neutral" });
    isIdle = !rates.some(({ values }) => values.some(Boolean));
    onLoad();
    decisions.set(at_ms, rates);
    latency.set(at_ms, [
      { label: "p99", values: p99_ms },
      { label: "p50", values: p50_ms },
    ]);

    const complete = nodes.indexOf(Math.max(...nodes));
    update(
      coverage,
      complete > 0 && `Before ${fmt.time(at_ms[complete])}, the plots omit nodes that started or restarted later.`,
    );
  }

  /** @type {{refresh(): unknown}} */
  const poll = page.poll(() => api.get("/v1/overview/history", { seconds: range.value() }), show, {
    every: 3000,
    into: [decisions, latency],
  });
  return { el, range, isIdle: () => isIdle };
}
