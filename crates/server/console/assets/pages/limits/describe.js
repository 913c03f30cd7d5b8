// Describes limits and buckets in plain words.

import { badge, fmt, h, href, labelChips, labelPairs, link, meter, session, userText } from "../../kit.js";
import { hasHidden, labelsForUrl, selectsNoBucket } from "./secrets.js";

/** @typedef {{prefix: string, labels: Record<string, string>}} Key */

export const DEFAULT_PREFIX = "app";
export const COMMON_LABELS = ["user", "tier", "team", "ip", "model"];

/** @type {Record<string, string>} */
const PERIODS = { ms: "millisecond", s: "second", m: "minute", h: "hour", d: "day", w: "week", mo: "month" };

/** With `rate_by`, a rate of 0 denies only the requests without a plan. @param {any} limit */
export const isBan = (limit) => (limit.rate ?? limit.requests_per_minute) === 0 && !limit.rate_by;

/** @param {number} value @param {string} [unit] */
const figure = (value, unit) => (unit === "cost_micros" ? fmt.usd(Number(value) / 1e6) : fmt.number(value));

/** @param {number} value @param {string} [unit] */
export function amount(value, unit = "requests") {
  if (unit === "requests") return fmt.count(value, "request");
  return unit === "cost_micros" ? figure(value, unit) : `${fmt.number(value)} ${unit}`;
}

/** Returns text such as "5 requests per second". @param {any} limit */
export function allowance(limit) {
  if (isBan(limit)) return "No requests";
  if (limit.algorithm === "concurrency") return `${amount(limit.burst_limit, limit.unit)} at a time`;
  const [, count, unit] = /^(\d+)(\D+)$/.exec(limit.per ?? "1m") ?? [];
  const period = count === "1" ? PERIODS[unit] : fmt.count(Number(count), PERIODS[unit]);
  return `${amount(limit.rate ?? limit.requests_per_minute, limit.unit)} per ${period}`;
}

/** A token bucket admits its burst on top of its rate, so the rate alone misleads. @param {any} limit */
export const bursts = (limit) =>
  limit.algorithm === "token_bucket" && !isBan(limit) && `in bursts of up to ${figure(limit.burst_limit, limit.unit)}`;

/** @param {any} limit */
export const plans = ({ rate_by }) => rate_by && `unless ${rate_by.label} selects another rate`;

/** @param {unknown[]} parts */
const clauses = (...parts) => parts.filter(Boolean).join(", ");

/** @param {any} limit */
export const allowanceWithBurst = (limit) => clauses(allowance(limit), bursts(limit), plans(limit));

/** The API removes a token's own labels from the `by` and `match` of every limit that it reads. */
const boundLabels = () => Object.keys(session.labels ?? {}).join(" or ");

/** @param {any} limit */
export function sharing({ by, scope }) {
  const owner = by?.length ? `for each ${by.join(" and ")}` : boundLabels() && "for your requests";
  return [owner, scope === "region" && "in each region"].filter(Boolean).join(" ") || "in total";
}

/** @param {any} limit */
export function countedBy({ by, scope }) {
  if (!boundLabels()) return by?.join(", ") ?? (scope === "region" ? "One bucket per region" : "One shared bucket");
  const caveat = `Your token cannot see whether each ${boundLabels()} is counted separately.`;
  return [by?.join(", "), h("div.muted", caveat)];
}

/** Returns text such as "5 requests per second for each user, in bursts of up to 5". @param {any} limit */
export const terms = (limit) => clauses(`${allowance(limit)} ${sharing(limit)}`, bursts(limit), plans(limit));

/** @param {any} limit */
export const summary = (limit) => (isBan(limit) ? "Bans every matching request." : `${terms(limit)}.`);

/** @param {any} limit */
export function algorithm({ algorithm, burst_limit, calendar, unit }) {
  const name = fmt.words(algorithm);
  if (algorithm === "leaky_bucket") return `${name}, burst of ${figure(burst_limit, unit)}`;
  return calendar ? `${name}, ${calendar === "utc" ? "UTC" : calendar} calendar` : name;
}

/** @param {{prefix?: string, match?: Record<string, string | string[]>}} limit */
export function scope({ prefix, match = {} }) {
  const pairs = Object.entries(match).map(([label, patterns]) => [label, [patterns].flat().join(", ")]);
  if (!prefix && !pairs.length) return h("span.muted", boundLabels() ? "All your requests" : "Every request");
  return labelChips({ ...(prefix && { prefix }), ...Object.fromEntries(pairs) });
}

/** Returns `except` as a list. The API omits the list around a single exception. @param {any} limit @returns {any[]} */
export const exceptionsOf = ({ except = [] }) => [except].flat().filter((match) => Object.keys(match).length);

/** Describes the requests of a limit for a table. @param {any} limit */
export function briefScope(limit) {
  const exceptions = exceptionsOf(limit).map((match) => labelPairs(match).join(" and "));
  return [
    briefConditions(limit),
    exceptions.length > 0 && h("div.sub", userText(`except ${exceptions.join("; ")}`)),
    limit.replaces?.length > 0 && h("div.sub", userText(`replaces ${limit.replaces.join(", ")}`)),
  ];
}

/** Shortens the conditions of a key's, team's or provider's limit to the one that names its owner. @param {any} limit */
function briefConditions(limit) {
  const { name, prefix, match = {} } = limit;
  const owner = /^(key\.|team\.|provider\/)/.test(name) && ["token", "team", "provider"].find((label) => match[label]);
  if (!owner) return scope(limit);
  const others = labelPairs({ ...(prefix && { prefix }), ...match }).filter((pair) => !pair.startsWith(`${owner}=`));
  return [
    scope({ match: { [owner]: match[owner] } }),
    others.length > 0 && h("div.sub", { title: others.join("\n") }, fmt.count(others.length, "more condition")),
  ];
}

/** @param {any} limit */
export const badges = (limit) => [
  limit.shadow && badge("Shadow", "warn"),
  isBan(limit) && badge("Ban", "bad"),
  limit.adaptive && badge("Adaptive", "info"),
];

/** Inline limits and circuit breakers have activity but no stored definition. @param {string} name */
export const isStored = (name) => !name.includes("/") || name.startsWith("provider/");

/** @param {string} name @param {string} [inline] The ID of one of the inline limits with this name. */
export const limitLink = (name, inline) => link("limit", { name, inline }, userText(name));

/** @param {{route?: string, methods: string[]}} inline */
export const routeText = ({ route, methods }) => `${methods.join(",")} ${route ?? "Shared between routes"}`.trim();

/** Links to a limit's activity, by its route if it has one. @param {{name: string, inline?: any}} activity */
export const inlineLink = ({ name, inline }) =>
  link("limit", { name, inline: inline?.id }, userText(inline ? routeText(inline) : name));

/** @param {{limit: number, remaining: number}} bucket */
export const usedShare = ({ limit, remaining }) => (limit ? 1 - Number(remaining) / Number(limit) : 1);

/** @param {{limit: number, remaining: number, used?: number}} bucket @param {string} [unit] */
export function usage(bucket, unit) {
  const { limit, remaining } = bucket;
  const used = figure(bucket.used ?? Math.max(0, Number(limit) - Number(remaining)), unit);
  const text = [
    h("span", `${used} used`),
    " ",
    h("span.muted", `${figure(remaining, unit)} of ${figure(limit, unit)} left`),
  ];
  return meter(usedShare(bucket), { label: "Used", text: h("span.limits-usage", text) });
}

/** @param {{allowed: boolean, shadow?: boolean, undecided?: boolean}} decision */
export function verdict({ allowed, shadow, undecided }) {
  if (undecided) return badge("Unknown");
  if (allowed) return badge("Allowed", "good");
  return shadow ? badge("Would deny", "warn") : badge("Denied", "bad");
}

/** @param {Key} key */
export function keyText({ prefix, labels }) {
  const text = labelPairs(labels).join(", ") || "Shared bucket";
  return prefix === DEFAULT_PREFIX ? text : `${prefix}: ${text}`;
}

/** @param {Key} key @param {string} [limit] */
export const bucketHref = ({ prefix, labels }, limit) => href("bucket", { limit, prefix, label: labelsForUrl(labels) });

/**
 * Links to a key's buckets, unless it has a hidden value without a hash. Only the buckets of stored limits can be read, so
 * the key of another limit leads to its decisions.
 * @param {Key} key @param {{name?: string, inline?: string}} limit
 */
export function keyLink(key, { name, inline }, text = keyText(key)) {
  const isReadable = !name || isStored(name);
  if (isReadable ? selectsNoBucket(key.labels) : hasHidden(key.labels)) return userText(text);
  if (isReadable) return h("a", { href: bucketHref(key, name) }, userText(text));
  return link("limit", { name, inline, prefix: key.prefix, label: labelsForUrl(key.labels) }, userText(text));
}
