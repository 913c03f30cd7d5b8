// Converts between a limit's definition and the values of the editor's form.

import { FieldError, ungrouped } from "../../kit.js";
import { exceptionsOf, isBan } from "../limits/describe.js";
import { formatList, parseList } from "./lists.js";

export const FALLBACKS = [
  ["error", "Respond with 503"],
  ["local", "Each node admits its share"],
  ["deny", "Deny requests"],
  ["allow", "Allow requests"],
];

/** The fields that the form edits directly. A definition omits those that have these values. */
const DEFAULTS = {
  name: "",
  prefix: "",
  unit: "",
  algorithm: "",
  rate: "",
  per: "",
  burst_limit: "",
  calendar: "",
  anchor: "",
  ttl: "",
  max_debt: "",
  max_loss: "",
  scope: "global",
  consistency: "exact",
  on_unavailable: "error",
  shadow: false,
  record: false,
  adaptive: false,
  shared_strict: false,
};

/** @param {Record<string, any>} object @param {(value: any) => unknown} convert */
const mapValues = (object, convert) =>
  Object.fromEntries(Object.entries(object).map(([name, value]) => [name, convert(value)]));

/** @param {string} text @param {string} field */
function parsePatterns(text, field) {
  const list = parseList(text, field);
  if (!list.length) throw new FieldError(field, "Each condition needs a value. Use * for any value.");
  return list.length === 1 ? list[0] : list;
}

/** @param {Record<string, string>} conditions @param {string} field */
const parseConditions = (conditions, field) => mapValues(conditions, (text) => parsePatterns(text, field));

/** @param {string} text @param {string} field @param {string} problem */
function parseWhole(text, field, problem) {
  if (!/^\d+$/.test(text)) throw new FieldError(field, problem);
  return BigInt(text);
}

/** @param {Record<string, string>} rates @param {object} [stored] */
function parsePlans(rates, stored = {}) {
  // The form removes the spaces around a name, but a stored name must keep them.
  const names = new Map(Object.keys(stored).map((name) => [name.trim(), name]));
  const plans = Object.entries(rates).map(([name, text]) => [
    names.get(name) ?? name,
    parseWhole(ungrouped(text), "rate_by.values", "Each plan needs a whole number, such as 100000."),
  ]);
  return plans.length ? Object.fromEntries(plans) : undefined;
}

/**
 * A burst that equals the rate follows it, or else a new rate would leave the capacity unchanged. The node gives a ban
 * the smallest valid burst, and stores permits in the same field. Neither is a burst that the user chose.
 * @param {any} limit
 */
const hasOwnBurst = (limit) =>
  limit.algorithm !== "concurrency" &&
  limit.burst_limit !== (isBan(limit) ? 1 : (limit.rate ?? limit.requests_per_minute));

/** @param {any} limit */
export const toValues = (limit) => ({
  ...DEFAULTS,
  ...limit,
  rate: limit.rate ?? limit.requests_per_minute,
  per: limit.per ?? "1m",
  burst_limit: hasOwnBurst(limit) ? limit.burst_limit : undefined,
  permits: isBan(limit) ? 0 : limit.burst_limit,
  match: mapValues(limit.match ?? {}, formatList),
  except: exceptionsOf(limit).map((conditions) => mapValues(conditions, formatList)),
  replaces: formatList(limit.replaces),
  by: formatList(limit.by),
  rate_by: undefined,
  "rate_by.label": limit.rate_by?.label ?? "",
  "rate_by.values": mapValues(limit.rate_by?.values ?? {}, String),
  lockout: formatList(limit.lockout),
  warn_at: [limit.warn_at ?? []].flat().join(", "),
  slices: Boolean(limit.slices),
  "slices.max_share": limit.slices?.max_share,
  "slices.ttl": limit.slices?.ttl,
});

/** @param {any} values @param {any} base Supplies the fields that the form lacks. */
export function toLimit(values, base) {
  const limit = { name: "", ...base, requests_per_minute: undefined };
  limit.match = Object.keys(values.match).length ? parseConditions(values.match, "match") : undefined;
  const except = values.except.map((/** @type {any} */ conditions) => parseConditions(conditions, "except"));
  limit.except = except.length > 1 ? except : except[0];
  for (const name of ["replaces", "by", "lockout", "warn_at"]) {
    const list = parseList(values[name], name);
    limit[name] = list.length ? list : undefined;
  }
  limit.warn_at &&= limit.warn_at.map((/** @type {string} */ text) =>
    parseWhole(text.replace(/ ?%$/, ""), "warn_at", "Enter whole percentages, such as 80, 100."),
  );
  const label = values["rate_by.label"];
  limit.rate_by = label
    ? { label, values: parsePlans(values["rate_by.values"] ?? {}, base.rate_by?.values) }
    : undefined;
  for (const [name, fallback] of Object.entries(DEFAULTS)) {
    const value = typeof values[name] === "string" ? values[name].trim() : values[name];
    limit[name] = value === fallback ? undefined : value;
  }

  if (values.algorithm === "concurrency") {
    limit.burst_limit = values.permits || base.burst_limit;
    if (values.permits === 0) limit.rate = 0;
  }
  const slices = { ...base.slices, max_share: values["slices.max_share"], ttl: values["slices.ttl"] || undefined };
  limit.slices = values.slices ? slices : undefined;
  return limit;
}

/** Lists the side effects of replacing one validated definition with another. @param {any} before @param {any} after */
export function sideEffects(before, after) {
  const keyOf = (/** @type {any} */ { by = [] }) => [...by].sort().join();
  const hasPermits = (/** @type {any} */ { algorithm }) => algorithm === "concurrency";
  const restored = (before.replaces ?? []).filter((/** @type {string} */ name) => !after.replaces?.includes(name));
  return [
    hasPermits(before) !== hasPermits(after) && "This change of algorithm resets all usage. ",
    keyOf(before) !== keyOf(after) && "Counting by other labels resets all usage. ",
    before.unit !== after.unit && "Counting another unit resets all usage. ",
    before.scope !== after.scope && "Usage does not carry over between global and regional buckets. ",
    before.match && !after.match && "Without conditions, the limit applies to every request. ",
    before.except && !after.except && "Without exceptions, no matching request is exempt. ",
    restored.length > 0 && `The limit no longer replaces ${restored.join(", ")}. `,
    before.rate_by && !after.rate_by && "Without plans, every request gets the same rate. ",
    before.record && !after.record && "Usage is no longer recorded. ",
    !before.shadow && after.shadow && "In shadow mode, the limit stops denying requests. ",
  ].filter(Boolean);
}
