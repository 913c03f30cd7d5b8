// Formats the amounts and periods of budgets.
import { fmt, h } from "../../kit.js";

export const DAY_MS = 86_400_000;
export const MONEY = "cost_micros";

const PERIODS = new Map([
  ["ms", { word: "millisecond", ms: 1 }],
  ["s", { word: "second", ms: 1000 }],
  ["m", { word: "minute", ms: 60_000 }],
  ["h", { word: "hour", ms: 3_600_000 }],
  ["d", { word: "day", ms: DAY_MS }],
  ["w", { word: "week", ms: 7 * DAY_MS }],
  ["mo", { word: "month", ms: 31 * DAY_MS }],
]);

/** @param {number | bigint} micros */
export const dollars = (micros) => fmt.usd(Number(micros) / 1e6);

/** Omits zero cents. @param {number | bigint} micros */
export const roundDollars = (micros) => dollars(micros).replace(/\.00$/, "");

/**
 * @param {number | bigint} units
 * @param {string} unit
 */
export const amount = (units, unit) =>
  unit === MONEY ? dollars(units) : `${fmt.compact(Number(units))} ${unit.replaceAll("_", " ")}`;

/**
 * Parses a period such as `1mo`. A month has its greatest length.
 * @param {string | null | undefined} text Missing for concurrency limits and some bans.
 */
export function period(text) {
  const [, count = "", suffix = ""] = /^(\d+)(\D+)$/.exec(text ?? "") ?? [];
  const unit = PERIODS.get(suffix);
  if (!unit) return { words: "", ms: 0 };
  return {
    words: count === "1" ? `a ${unit.word}`.replace("a h", "an h") : `per ${count} ${unit.word}s`,
    ms: Number(count) * unit.ms,
  };
}

/**
 * Describes a limit as "$500 a month".
 * @param {{limit: number | bigint, unit: string, per?: string | null}} limit
 */
export const allowance = ({ limit, unit, per }) =>
  `${unit === MONEY ? roundDollars(limit) : amount(limit, unit)} ${period(per).words}`.trim();

/**
 * Distinguishes budgets from rate limits, as the LLM proxy does.
 * @param {{unit?: string, per?: string | null}} limit
 */
export const isBudget = ({ unit = "", per }) => unit === MONEY || (unit.endsWith("tokens") && period(per).ms > 60_000);

/**
 * Returns the used fraction of a limit. A limit of zero is used up.
 * @param {{limit: number | bigint, spent?: number | bigint | null}} limit
 */
export const usedShare = ({ limit, spent }) => (Number(limit) ? Number(spent ?? 0) / Number(limit) : 1);

/**
 * Returns the amount of a spend report's row in a unit.
 * @param {any} row
 * @param {string} unit
 */
export const measure = (row, unit) =>
  unit === "tokens" ? Number(row.input_tokens) + Number(row.output_tokens) : Number(row[unit] ?? 0);

/**
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => number | bigint | undefined} value
 */
export const sum = (rows, value) => rows.reduce((total, row) => total + Number(value(row) ?? 0), 0);

/**
 * Describes what running calls hold in a budget, if anything.
 * @param {{reserved?: number | null, unit: string}} budget
 */
export const reservedNote = ({ reserved, unit }) =>
  Number(reserved) > 0 && h("div.sub", `${amount(Number(reserved), unit)} reserved by running calls`);
