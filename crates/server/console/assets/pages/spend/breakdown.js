// The table of a report's groups.
import { button, can, fmt, h, href, meter, table, userText } from "../../kit.js";
import { dollars } from "./amounts.js";
import { drillDown } from "./selection.js";
/** @import { Column } from "../../kit.js" */

/**
 * @param {string} id
 * @param {string} title
 * @returns {Column<any>}
 */
const count = (id, title) => ({
  id,
  title,
  numeric: true,
  optional: id !== "calls",
  value: (row) => Number(row[id]),
  cell: (row) => h("span", { title: fmt.number(row[id]) }, fmt.compact(Number(row[id]))),
});

/** @type {Column<any>[]} */
const COLUMNS = [
  {
    id: "name",
    title: "Name",
    value: (row) => row.name,
    cell: ({ by, name }) =>
      name ? h("a", { href: drillDown(by, name) }, userText(name)) : h("span.muted", `No ${by}`),
  },
  {
    id: "share",
    title: "Share of cost",
    width: "24%",
    optional: true,
    cell: ({ share }) => meter(share, { label: "Share of cost", text: fmt.percent(share), tone: "info" }),
  },
  count("calls", "Calls"),
  count("input_tokens", "Input tokens"),
  count("output_tokens", "Output tokens"),
  {
    id: "cost",
    title: "Cost",
    numeric: true,
    value: (row) => Number(row.cost_micros),
    cell: (row) => h("span.strong", { title: `$${row.cost_usd}` }, dollars(row.cost_micros)),
  },
];

export function breakdown() {
  const list = table({
    label: "Spend",
    key: (row) => row.name,
    filter: "Filter by name",
    sort: "-cost",
    pageSize: 10,
    columns: COLUMNS,
    empty: {
      icon: "dollar",
      title: "No spend in this period",
      text: `Calls appear here when they go through the LLM proxy. Set your SDK's base URL to ${location.origin}/openai/v1.`,
      action: can("admin") && button("Set up a provider", { href: href("providers") }),
    },
  });
  return {
    el: list.el,
    /** @param {import("./report.js").Report} report */
    set({ by, rows, total }) {
      const cost = Number(total.cost_micros) || 1;
      list.set(rows.map((row) => ({ ...row, by, name: row[by], share: Number(row.cost_micros) / cost })));
    },
  };
}
