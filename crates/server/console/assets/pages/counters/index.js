// The busiest counters of Redis clients and Node.js stores, with their values.

import { api, card, fmt, h, labelPairs, notice, pageHeader, stats, table, update } from "../../kit.js";
import { deleteCounter } from "./deletion.js";
import { expiryOf, nameOf, spaceOf, spaceText, valueOf } from "./describe.js";
import { lookup } from "./lookup.js";

/** @type {import("../../kit.js").Column[]} */
const COLUMNS = [
  { id: "name", title: "Counter", width: "36%", value: (counter) => counter.name, cell: nameOf },
  { id: "space", title: "Key space", wrap: true, value: spaceText, cell: spaceOf },
  { id: "commands", title: "Commands", numeric: true, value: (counter) => counter.commands },
  { id: "value", title: "Value", numeric: true, value: ({ value }) => value && Number(value), cell: valueOf },
  {
    id: "expires",
    title: "Expires",
    numeric: true,
    value: ({ exists, ttl_ms }) => (exists ? Number(ttl_ms ?? Infinity) : null),
    cell: expiryOf,
  },
];

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const summary = h("div.stack", { hidden: true });
  const list = table({
    label: "Busiest counters",
    key: (counter) => counter.id,
    filter: "Filter counters",
    search: (counter) => labelPairs(counter.labels).join(" "),
    pageSize: 10,
    columns: COLUMNS,
    actions: (counter) => [
      {
        label: "Delete",
        danger: true,
        scope: "admin",
        disabled: counter.exists === false && "This counter no longer exists.",
        // A shown name can be truncated or hidden, so only the ID selects every listed counter.
        run: () => deleteCounter(counter, { id: counter.id }),
      },
    ],
    empty: {
      icon: "hash",
      title: "No recent commands on counters",
      text: "Counters appear here when a Redis client sends commands such as INCR, or a Node.js store counts a hit.",
    },
  });
  page.append(
    pageHeader({
      title: "Counters",
      text: "The counts of Redis clients and Node.js stores. Your library compares them with its limit, so they are not decisions.",
    }),
    summary,
    card({ title: "Busiest counters", text: "By their commands in the last five minutes", flush: true }, list),
    lookup(),
  );

  /** @param {{missing: {node: number}[], steps: any, counters: any[]}} answer */
  function show({ missing, steps, counters }) {
    const gaps = missing.map(({ node }) => `Node ${node} did not report its commands. `);
    summary.hidden = !steps && !gaps.length;
    update(summary, gaps.length > 0 && notice("warn", "Traffic data is incomplete", gaps), steps && tiles(steps));
    list.set(counters);
  }

  page.poll(() => api.get("/v1/counters"), show, { every: 3000, into: [summary, list] });
}

/** @param {any} steps */
function tiles({ completed, failed, latency_ms: { p50, p99 } }) {
  return stats([
    { label: "Steps", value: fmt.compact(completed), hint: "Completed in the last five minutes" },
    {
      label: "Failed steps",
      value: fmt.compact(failed),
      tone: failed > 0 ? "bad" : undefined,
      hint: "Overloaded, full or unavailable",
    },
    {
      label: "Latency, p99",
      value: fmt.duration(p99),
      hint: p50 == null ? "No recent steps" : `p50 is ${fmt.duration(p50)}`,
    },
  ]);
}
