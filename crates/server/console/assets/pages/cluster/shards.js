// The table of shards, with their replicas and moves.

import { badge, h, table } from "../../kit.js";

/**
 * @typedef {object} Shard
 * @property {number} id
 * @property {number} term
 * @property {number | null} leader
 * @property {number[]} replicas Empty if no leader has reported them.
 * @property {number[]} down The unreachable replicas.
 * @property {number} spare The replicas that can still fail. Negative without a majority.
 * @property {number[] | undefined} target The replicas after the move in progress.
 */

/** @param {{nodes: any[], shards: Shard[]}} cluster @param {{moves: any[]}} overview @returns {Shard[]} */
export function shardRows({ nodes, shards }, { moves }) {
  const alive = new Set(nodes.filter((node) => node.alive).map((node) => node.id));
  return shards.map((shard) => {
    const down = shard.replicas.filter((id) => !alive.has(id));
    const spare = Math.floor((shard.replicas.length - 1) / 2) - down.length;
    // The last known leader decides nothing if it is down or has lost its majority.
    const leader = spare >= 0 && alive.has(shard.leader) ? shard.leader : null;
    return { ...shard, leader, down, spare, target: moves.find((move) => move.shard === shard.id)?.to };
  });
}

export const shardTable = () =>
  table({
    id: "shards",
    label: "Shards",
    filter: "Filter shards",
    sort: "shard",
    pageSize: 16,
    key: (/** @type {Shard} */ shard) => shard.id,
    columns: [
      { id: "shard", title: "Shard", value: ({ id }) => `Shard ${id}` },
      { id: "state", title: "State", value: (shard) => state(shard)[0], cell: (shard) => badge(...state(shard)) },
      { id: "leader", title: "Leader", value: ({ leader }) => leader && `Node ${leader}` },
      { id: "replicas", title: "Replicas on nodes", cell: replicas },
      { id: "term", title: "Term", numeric: true, optional: true, value: ({ term }) => term || null },
    ],
    empty: { icon: "layers", title: "No shards yet", text: "They appear when the cluster has formed." },
  });

/** @param {Shard} shard @returns {[string, import("../../kit.js").Tone]} */
function state({ spare, leader, target, down }) {
  if (spare < 0 && down.length) return ["No quorum", "bad"];
  if (leader === null) return ["No leader", "bad"];
  if (target) return ["Moving", "info"];
  return down.length ? ["Replica down", "warn"] : ["Healthy", "good"];
}

/** @param {Shard} shard */
const replicas = ({ replicas, down, target }) => [
  replicas.length === 0 && h("span.muted", "Unknown"),
  h(
    "span.chips",
    replicas.map((id) => (down.includes(id) ? badge(`${id} down`, "bad") : h("span.chip", String(id)))),
  ),
  target && h("div.sub", `Moving to ${target.join(", ")}`),
];
