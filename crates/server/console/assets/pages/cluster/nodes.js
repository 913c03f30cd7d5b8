// The table of the cluster's members.

import { badge, fmt, h, meter, table, userText } from "../../kit.js";
import { nodeActions } from "./actions.js";

/** @param {() => any} overview Returns the latest overview. */
export const nodeTable = (overview) =>
  table({
    label: "Nodes",
    key: (node) => `node ${node.id}`,
    sort: "node",
    columns: [
      { id: "node", title: "Node", value: (node) => node.id, cell: (node) => identity(node, overview()) },
      {
        id: "state",
        title: "State",
        value: (node) => state(node)[0],
        cell: (node) => badge(...state(node)),
      },
      {
        id: "leads",
        title: "Shards led",
        numeric: true,
        value: (node) => node.leads,
        cell: (node) => (node.alive && overview().quorum ? `${node.leads} of ${node.replicas}` : null),
      },
      figure("rate", "Decisions", ({ rates }) => rates.allowed + rates.denied, fmt.rate),
      figure("p99", "p99", ({ rates }) => rates.p99_ms, fmt.duration),
      figure(
        "lag",
        "Lag",
        (status) => status.lag_entries,
        (lag) => fmt.count(lag, "entry", "entries"),
      ),
      { ...figure("buckets", "Buckets", (status) => status.buckets, fmt.compact), optional: true },
      { id: "disk", title: "Disk used", width: "14%", value: (node) => node.status?.disk_fill, cell: disk },
      {
        id: "uptime",
        title: "Uptime",
        optional: true,
        value: (node) => node.status?.uptime_s,
        cell: ({ status }) =>
          status && [fmt.duration(status.uptime_s * 1000), h("div.sub", `Version ${status.version}`)],
      },
    ],
    actions: (node) => nodeActions(node, overview()),
    empty: { icon: "server", title: "The cluster is forming", text: "Start a majority of its founding nodes." },
  });

/**
 * A column that is empty for a node that did not report.
 * @param {string} id @param {string} title @param {(status: any) => number} read @param {(value: number) => string} format
 * @returns {import("../../kit.js").Column<any>}
 */
function figure(id, title, read, format) {
  return {
    id,
    title,
    numeric: true,
    value: ({ status }) => status && read(status),
    cell: ({ status }) => status && format(read(status)),
  };
}

/** @param {any} node @param {any} overview */
const identity = ({ id, url, peer, location }, overview) => [
  h("span.strong", `Node ${id}`),
  id === overview.node && h("span.muted.small", " · this node"),
  h("div.sub", userText(url?.replace(/^\w+:\/\//, "") ?? peer)),
  location && h("div.sub", userText(location)),
];

/** @param {any} node @returns {[string, import("../../kit.js").Tone]} */
function state({ alive, url, duty, leads, status }) {
  if (duty === "leaving") return ["Leaving", "warn"];
  if (!alive) return url ? ["Down", "bad"] : ["Not started", "neutral"];
  if (!status) return ["Not responding", "warn"];
  if (!status.disk_healthy) return ["Disk fault", "bad"];
  if (!status.ready) return ["Not ready", "warn"];
  if (duty === "draining") return [leads ? "Draining" : "Drained", "info"];
  return ["Serving", "good"];
}

/** @param {any} node */
function disk({ id, status }) {
  if (!status) return null;
  if (!status.disk_healthy) return badge("Cannot write", "bad");
  const fill = status.disk_fill;
  return fill === null ? null : meter(fill, { label: `Disk of node ${id}`, text: fmt.percent(fill) });
}
