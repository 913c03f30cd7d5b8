// The regions in which a regional limit has buckets.

import { api } from "../../kit.js";

/** @param {{scope?: string}} limit */
export const isRegional = ({ scope }) => scope === "region";

/** @param {string} region */
export const regionText = (region) => (region ? `Region ${region}` : "Nodes without a region");

/**
 * Returns the names of the regions, where "" stands for the nodes without one. The list is empty if no limit is
 * regional, no node has a region, or the token cannot read the cluster.
 * @param {{scope?: string}[]} limits
 * @returns {Promise<string[]>}
 */
export async function regionsOf(limits) {
  if (!limits.some(isRegional)) return [];
  const { data } = await api.send("GET", "/v1/cluster", { allow: [403] });
  const names = (data.nodes ?? []).map((/** @type {{region?: string}} */ node) => node.region ?? "");
  return names.some(Boolean) ? [...new Set(names)].sort() : [];
}
