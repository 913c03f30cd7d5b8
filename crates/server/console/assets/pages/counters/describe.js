// Shows a counter's name, key space, value and expiry.

import { fmt, h, labelChips, userText } from "../../kit.js";

/** @typedef {any} Counter An entry of `GET /v1/counters`, or the response to `GET /v1/counter`. */

/** @param {Counter} counter */
export const nameOf = ({ name }) => (name ? h("span.mono", userText(name)) : h("span.muted", "Empty name"));

/** @param {Counter} counter */
export const spaceText = ({ prefix, database }) =>
  `${prefix} · ${database == null ? "HTTP API" : `database ${database}`}`;

/** @param {Counter} counter */
export const spaceOf = (counter) => [
  h("div", userText(spaceText(counter))),
  Object.keys(counter.labels).length > 0 && labelChips(counter.labels),
];

/** A value stays text, because a number could round it. @param {Counter} counter */
export function valueOf({ exists, value, fields = [] }) {
  if (!exists) return h("span.muted", exists === false ? "Expired or deleted" : "Unavailable");
  const pairs = fields.map((/** @type {any} */ field) => h("div", userText(`${field.name} = ${field.value}`)));
  return h("div.num", value && userText(value), pairs);
}

/** A counter without an expiry can lock its caller out for good. @param {Counter} counter */
export function expiryOf({ exists, ttl_ms }) {
  if (!exists) return "–";
  return ttl_ms == null ? h("span.text-warn", "Never") : `in ${fmt.duration(ttl_ms)}`;
}
