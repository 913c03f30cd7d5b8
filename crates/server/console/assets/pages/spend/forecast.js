// Predicts when a budget runs out.
import { DAY_MS, measure, period, sum } from "./amounts.js";
/** @import { Budget } from "./budgets.js" */

/** The pace is an average over at most this many days, which evens out weekends. */
export const PACE_DAYS = 7;

/** A shorter sample would mistake the first few calls for a flood. */
const SHORTEST_SAMPLE_MS = 600_000;

/**
 * Returns the time at which a budget is used up, or Infinity if it resets first.
 * @param {Budget} budget
 * @param {any[]} days The recent daily spend that counts toward it, oldest first. Empty if that is unknown.
 * @param {number} now
 */
export function runsOutAt(budget, days, now) {
  const { limit, spent, resetsAt } = budget;
  if (!spent || !resetsAt) return Infinity;
  const { used, since } = recentUse(budget, days, now) ?? { used: spent, since: periodStart(budget.per, resetsAt) };
  const end = now + ((limit - spent) / used) * Math.max(now - since, SHORTEST_SAMPLE_MS);
  return end < resetsAt ? end : Infinity;
}

/**
 * @param {Budget} budget
 * @param {any[]} days
 * @param {number} now
 */
function recentUse({ per, unit, createdAt = 0 }, days, now) {
  const { ms } = period(per);
  const sample = ms < DAY_MS ? [] : days.filter((row) => Date.parse(row.day) > now - ms);
  if (!sample.length) return null;

  // A key that was created on its first day of spend had only part of that day.
  const first = Date.parse(sample[0].day);
  const isNew = sample[0] === days[0] && createdAt > first && createdAt < first + DAY_MS;
  return { used: sum(sample, (row) => measure(row, unit)), since: isNew ? createdAt : first };
}

/**
 * @param {string | null} per
 * @param {number} end
 */
function periodStart(per, end) {
  if (per !== "1mo") return end - period(per).ms;
  // Two days earlier is in the same month in every time zone.
  const within = new Date(end - 2 * DAY_MS);
  return end - new Date(Date.UTC(within.getUTCFullYear(), within.getUTCMonth() + 1, 0)).getUTCDate() * DAY_MS;
}
