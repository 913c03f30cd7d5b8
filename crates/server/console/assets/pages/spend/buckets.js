// Reads many buckets without occupying all of the browser's connections.
import { ApiError, api, route } from "../../kit.js";

const CONCURRENT_READS = 3;

/**
 * Returns each bucket, or null if it was deleted meanwhile or belongs to another tenant.
 * @param {{name: string, params?: Record<string, string>}[]} wanted
 * @returns {Promise<any[]>}
 */
export async function readBuckets(wanted) {
  const buckets = [];
  for (let start = 0; start < wanted.length; start += CONCURRENT_READS) {
    const reads = wanted.slice(start, start + CONCURRENT_READS).map(({ name, params }) =>
      api.get(route`/v1/buckets/${name}`, params).catch((error) => {
        if (error instanceof ApiError && [400, 403, 404].includes(error.status)) return null;
        throw error;
      }),
    );
    buckets.push(...(await Promise.all(reads)));
  }
  return buckets;
}
