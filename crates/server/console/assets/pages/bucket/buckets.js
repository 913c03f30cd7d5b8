// Asks the node which buckets some labels use. The node applies the conditions, exceptions and replacements.

import { api, route } from "../../kit.js";
import { isStored } from "../limits/describe.js";
import { isRegional, regionsOf } from "../limits/regions.js";

/** @typedef {import("../limits/describe.js").Key} Key */
/**
 * @typedef {object} Row
 * @property {any} definition
 * @property {any} bucket
 * @property {string[]} conditions The labels of the limit's `match` that the key lacks.
 * @property {string} [region]
 * @property {boolean} [isUnlisted] The link names this limit, but the node does not list it for the key.
 * @property {boolean} [isLifted] The limit does not apply to the key.
 */

/** An empty label value selects a bucket of its own, so it stays in the query. @param {Key} key @param {string} [limit] */
export const bucketPath = ({ prefix, labels }, limit) =>
  `${limit ? route`/v1/buckets/${limit}` : "/v1/buckets"}?${new URLSearchParams({ prefix, ...labels })}`;

/** Returns the milliseconds until one unit is available. @param {Row} row */
export const waitOf = ({ bucket }) => Number(bucket.retry_after_ms ?? Infinity);

/** @param {{by?: string[]}} limit */
export const keyLabels = ({ by = [] }) => by.map((entry) => entry.split("/")[0]);

/** Returns the label of `rate_by` if the bucket was read without it, and so has the default rate. @param {Row} row @returns {string} */
export function omittedPlan({ definition, bucket }) {
  const label = definition.rate_by?.label;
  return label && !Object.hasOwn(bucket.labels, label) && !keyLabels(definition).includes(label) ? label : "";
}

/** @param {Key} key @param {string} [limit] A limit to include in any case. */
export async function bucketsOf(key, limit) {
  /** @type {{buckets: Row[], total: number}} */
  const { buckets, total } = await api.get(bucketPath(key));
  const isMissing = limit && isStored(limit) && !buckets.some(({ bucket }) => bucket.name === limit);
  const rows = await byRegion([...buckets, ...(isMissing ? await unlisted(key, limit) : [])]);
  return { rows, omitted: total - buckets.length };
}

/** @param {Key} key @param {string} limit @returns {Promise<Row[]>} */
async function unlisted(key, limit) {
  const { status, data: definition } = await api.send("GET", route`/v1/limits/${limit}`, { allow: [404] });
  if (status === 404) return [];
  const known = [...keyLabels(definition), definition.rate_by?.label, definition.anchor];
  const labels = Object.fromEntries(Object.entries(key.labels).filter(([name]) => known.includes(name)));
  const bucket = await api.get(bucketPath({ ...key, labels }, limit));
  return [{ definition, bucket, conditions: Object.keys(definition.match ?? {}), isUnlisted: true }];
}

/** Replaces the row of each regional limit with one row per region. @param {Row[]} rows @returns {Promise<Row[]>} */
async function byRegion(rows) {
  const regions = await regionsOf(rows.map((row) => row.definition));
  const split = rows.filter((row) => !isRegional(row.definition));
  for (const row of rows.filter((row) => isRegional(row.definition))) {
    const { name, prefix, labels } = row.bucket;
    if (!regions.length) split.push({ ...row, region: labels.region });
    const read = async (/** @type {string} */ region) => {
      const bucket = await api.get(bucketPath({ prefix, labels: { ...labels, region } }, name));
      return { ...row, bucket, region };
    };
    split.push(...(await Promise.all(regions.map(read))));
  }
  return split;
}
