// Describes limits and buckets in plain words.

import { badge, fmt, h, href, labelChips, labelPairs, link, meter, userText } from "../../kit.js";
import { hasHidden, labelsForUrl } from "./secrets.js";

/** @typedef {{prefix: string, labels: Record<string, string>}} Key */

export const DEFAULT_PREFIX = "app";
export const COMMON_LABELS = ["user", "tier", "team", "ip", "model"];

/** @type {Record<string, string>} */
const PERIODS = { ms: "millisecond", s: "second", m: "minute", h: "hour", d: "day", w: "week", mo: "month" };

/** @param {any} limit */
export const isBan = (limit) => (limit.rate ?? limit.requests_per_minute) === 0;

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

/** @param {any} limit */
export const sharing = ({ by }) => (by?.length ? `for each ${by.join(" and ")}` : "in total");

/** @param {any} limit */
export const summary = (limit) =>
  isBan(limit) ? "Bans every matching request." : `${allowance(limit)} ${sharing(limit)}.`;

/** @param {any} limit */
export function algorithm({ algorithm, burst_limit, calendar, unit }) {
  const name = fmt.words(algorithm);
  if (algorithm.endsWith("bucket")) return `${name}, burst of ${figure(burst_limit, unit)}`;
  return calendar ? `${name}, ${calendar === "utc" ? "UTC" : calendar} calendar` : name;
}

/** @param {{prefix?: string, match?: Record<string, string | string[]>}} limit */
export function scope({ prefix, match = {} }) {
  const pairs = Object.entries(match).map(([label, patterns]) => [label, [patterns].flat().join(", ")]);
  if (!prefix && !pairs.length) return h("span.muted", "Every request");
  return labelChips({ ...(prefix && { prefix }), ...Object.fromEntries(pairs) });
}

/** @param {any} limit */
export const badges = (limit) => [
  limit.shadow && badge("Shadow", "warn"),
  isBan(limit) && badge("Ban", "bad"),
  limit.adaptive && badge("Adaptive", "info"),
];

/** Inline limits and circuit breakers have activity but no stored definition. @param {string} name */
export const isStored = (name) => !name.includes("/") || name.startsWith("provider/");

/** @param {string} name */
export const limitLink = (name) => link("limit", { name }, userText(name));

/** @param {{limit: number, remaining: number}} bucket */
export const usedShare = ({ limit, remaining }) => (limit ? 1 - Number(remaining) / Number(limit) : 1);

/** @param {{limit: number, remaining: number}} bucket @param {string} [unit] */
export const usage = (bucket, unit) =>
  meter(usedShare(bucket), {
    label: "Used",
    text: `${figure(bucket.remaining, unit)} of ${figure(bucket.limit, unit)} left`,
  });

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

/** Links to a key's buckets, unless the node has hidden a secret in it. @param {Key} key @param {string} [limit] */
export function keyLink(key, limit, text = keyText(key)) {
  return hasHidden(key.labels) ? userText(text) : h("a", { href: bucketHref(key, limit) }, userText(text));
}
