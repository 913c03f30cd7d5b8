// Plots the recorded usage of a key, for each of its limits with `record`.

import { api, card, fmt, h, plot, route, segmented, update } from "../../kit.js";
import { amount } from "../limits/describe.js";
import { recordedMonths } from "../limits/months.js";
import { keyLabels } from "./buckets.js";

/** @typedef {import("../../kit.js").Page} Page */
/** @typedef {import("./buckets.js").Row} Row */
/** @typedef {{times: number[], rows: any[], isDaily: boolean, zone: string}} Report `rows` has one entry for each time. */

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const EVERY_MS = 5000;

const RANGES = [
  ["month", "This month"],
  ["previous", "Last month"],
  ["3d", "3 days"],
  ["14d", "14 days"],
];

/** @param {Page} page */
export function usageHistory(page) {
  const el = h("div.stack", { hidden: true });
  /** @type {Map<string, ReturnType<typeof usageCard>>} */
  const cards = new Map();

  /** @param {Row[]} rows */
  function set(rows) {
    // A regional limit has a row for each region, but one report for all.
    const recorded = new Map(rows.filter((row) => row.definition.record).map((row) => [row.bucket.name, row]));
    const shown = [...recorded].map(([name, row]) => {
      const { by, unit, calendar } = row.definition;
      const id = JSON.stringify([name, by, unit, calendar]);
      if (!cards.has(id)) cards.set(id, usageCard(page, row));
      return cards.get(id);
    });
    el.hidden = !shown.length;
    update(el, shown);
  }

  return { el, set };
}

/** @param {Page} page @param {Row} row */
function usageCard(page, row) {
  const { name, unit, scope } = row.definition;
  const format = unit === "cost_micros" ? (/** @type {number} */ units) => amount(units, unit) : fmt.number;
  const [daily, hourly] = ["day", "hour"].map((period) =>
    plot({
      label: `Usage of ${name} by ${period}`,
      kind: "bars",
      days: period === "day",
      format,
      empty: "No usage in this period",
    }),
  );
  const range = segmented({
    label: `Period of ${name}`,
    param: `usage.${name}`,
    options: RANGES,
    onChange: () => poll.refresh(),
  });
  const [totals, note] = [h("p"), h("p.sub")];
  const body = h("div.stack", totals, daily, hourly, note);
  const text = scope === "region" && "The sum of all regions.";
  const el = card({ title: `Recorded usage of ${name}`, text, actions: range }, body);

  /** @param {Report | false} report */
  function show(report) {
    if (!report) return;
    const { times, rows, isDaily, zone } = report;
    const [allowed, denied, overage] = ["allowed", "denied", "overage"].map((field) =>
      rows.map((row) => Number(row?.[field] ?? 0)),
    );
    const total = (/** @type {number[]} */ values) =>
      amount(
        values.reduce((sum, units) => sum + units, 0),
        unit,
      );
    const hasOverage = overage.some(Boolean);

    // The bars are stacked, and `allowed` includes the overage.
    /** @type {import("../../kit.js").Series[]} */
    const series = [
      {
        label: hasOverage ? "Within quota" : "Allowed",
        tone: "info",
        values: allowed.map((units, at) => units - overage[at]),
      },
      { label: "Denied", tone: "bad", values: denied },
    ];
    if (hasOverage) series.splice(1, 0, { label: "Overage", tone: "warn", values: overage });

    [daily.el.hidden, hourly.el.hidden] = [!isDaily, isDaily];
    (isDaily ? daily : hourly).set(times, rows.some(Boolean) ? series : []);
    update(
      totals,
      h("b", total(allowed)),
      " allowed",
      hasOverage && ` (${total(overage)} as overage)`,
      ", ",
      h("b", total(denied)),
      " denied",
    );
    update(note, isDaily ? `By day, in ${zone}.` : "By hour, in your time zone.");
  }

  // A card leaves the page when its limit stops recording.
  const poll = page.poll(() => el.isConnected && load(row, range.value()), show, { every: EVERY_MS, into: body });
  return { el };
}

/** @param {Row} row @param {string} range @returns {Promise<Report>} */
async function load({ definition, bucket }, range) {
  // An empty value selects the requests without that label, whereas an omitted label would select every key.
  const labels = new Map(Object.entries(bucket.labels));
  const key = new URLSearchParams(keyLabels(definition).map((name) => [`label.${name}`, labels.get(name) ?? ""]));
  const isDaily = !range.endsWith("d");
  const params = isDaily
    ? { by: "day", until: range === "previous" ? recordedMonths(definition)[1] : null }
    : { by: "hour", since: range };
  const report = await api.get(`${route`/v1/usage/${bucket.name}`}?${key}`, { ...params, prefix: bucket.prefix });

  const stepMs = isDaily ? DAY_MS : HOUR_MS;
  const last = isDaily ? Date.parse(report.until) : currentHour(report.rows.at(-1)?.period);
  const first = isDaily ? Date.parse(report.since) : last - parseInt(range) * DAY_MS + HOUR_MS;
  const times = Array.from({ length: (last - first) / stepMs + 1 }, (_, index) => first + index * stepMs);
  const indexOf = (/** @type {any} */ row) => Math.round((Date.parse(row.period) - first) / stepMs);
  const byIndex = new Map(report.rows.map((/** @type {any} */ row) => [indexOf(row), row]));
  return { times, rows: times.map((_, index) => byIndex.get(index)), isDaily, zone: report.time_zone };
}

/** Counts from a recorded hour, because a time zone's hours may start at half past. @param {string} [recorded] */
function currentHour(recorded) {
  const start = recorded ? Date.parse(recorded) : 0;
  return start + Math.max(0, Math.floor((Date.now() - start) / HOUR_MS)) * HOUR_MS;
}
