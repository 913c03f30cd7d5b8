// Loads a spend report, and arranges it as daily series.
import { api } from "../../kit.js";
import { DAY_MS, measure } from "./amounts.js";
import { groupBy, selection } from "./selection.js";

/**
 * @typedef {object} Report
 * @property {string} by
 * @property {string} since
 * @property {string} until
 * @property {any} total
 * @property {any[]} rows One for each group.
 * @property {any[]} daily One for each day, and for each group if `isSplit`.
 * @property {boolean} isSplit
 */

/** With more groups, the plot shows daily totals, because a row for each group and day would be too large. */
const MAX_SPLIT_GROUPS = 100;

/** Smaller groups share one series. */
const MAX_SERIES = 7;

/** The plot shows the end of a longer period. */
const MAX_DAYS = 800;

/** @returns {Promise<Report>} */
export async function loadReport() {
  const [by, params] = [groupBy(), selection()];
  const report = await api.get("/v1/spend", { ...params, by });
  const isSplit = report.rows.length <= MAX_SPLIT_GROUPS;
  const daily = await api.get("/v1/spend", { ...params, by: isSplit ? `${by},day` : "day" });
  return { ...report, by, isSplit, daily: daily.rows };
}

/**
 * Returns the number of days of the report that have begun, and the start of the last one.
 * @param {Report} report
 */
export function elapsedDays({ since, until, daily }) {
  const today = Math.floor(Date.now() / DAY_MS) * DAY_MS;
  const last = Math.max(Math.min(Date.parse(until), today), Date.parse(daily.at(-1)?.day ?? since));
  return { count: (last - Date.parse(since)) / DAY_MS + 1, last };
}

/**
 * Returns a value for every day, including those without spend.
 * @param {Report} report
 * @param {string} unit
 */
export function dailySeries(report, unit) {
  const { by, rows, daily, isSplit } = report;
  const { count, last } = elapsedDays(report);
  const length = Math.min(count, MAX_DAYS);
  const days = Array.from({ length }, (_, index) => last - (length - 1 - index) * DAY_MS);
  const blank = (/** @type {string} */ label) => ({ label, values: days.map(() => 0) });

  // Sorting by name keeps a group's color when its rank changes.
  const largest = isSplit ? [...rows].sort((a, b) => measure(b, unit) - measure(a, unit)).slice(0, MAX_SERIES) : [];
  const names = largest.map((row) => row[by]).sort();
  const named = new Map(names.map((name) => [name, blank(name || `No ${by}`)]));
  const rest = blank(`${isSplit ? "Other" : "All"} ${by}s`);
  for (const row of daily) {
    const index = (Date.parse(row.day) - days[0]) / DAY_MS;
    if (index >= 0) (named.get(row[by]) ?? rest).values[index] += measure(row, unit);
  }
  return { days, series: [...named.values(), ...(rows.length > named.size ? [rest] : [])] };
}
