// Reads many buckets without occupying all of the browser's connections.
import { ApiError, api, route, session } from "../../kit.js";

const CONCURRENT_READS = 3;

/**
 * Returns each bucket, or null if it was deleted meanwhile or belongs to another tenant.
 * @param {{name: string, params?: Record<string, string>}[]} wanted
 * @returns {Promise<any[]>}
 */
export async function readBuckets(wanted) {
  const buckets = [];
  for (let start = 0; start < wanted.length; start += CONCURRENT_READS) {
    const reads = wanted.slice(start, start + CONCURRENT_READS).map(({ name, params }) => read(name, params));
    buckets.push(...(await Promise.all(reads)));
  }
  return buckets;
}

/**
 * A bound token cannot see which of its labels a limit is keyed by. This sends all, and drops those that are rejected.
 * @param {string} name
 * @param {Record<string, string>} [params]
 */
async function read(name, params) {
  const bound = new Map(Object.entries(session.labels ?? {}));
  if (session.prefix) bound.set("prefix", session.prefix);
  for (;;) {
    try {
      // An empty value selects a bucket of its own, so it stays in the query.
      const query = new URLSearchParams({ ...Object.fromEntries(bound), ...params });
      return await api.get(`${route`/v1/buckets/${name}`}?${query}`);
    } catch (error) {
      if (!(error instanceof ApiError) || ![400, 403, 404].includes(error.status)) throw error;
      if (!bound.delete(error.field ?? "")) return null;
    }
  }
}
