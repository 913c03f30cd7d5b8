// The list of limits with their live traffic.

import { button, can, card, command, fmt, h, href, meter, pageHeader, sparkline, table, update } from "../../kit.js";
import { limitActions, piped } from "./changes.js";
import { allowance, badges, briefScope, isBan, keyLink, limitLink, sharing, usedShare } from "./describe.js";
import { budgetPointer, hasOnlyBudget } from "./own-budget.js";
import { coverageNotice, denials } from "./recording.js";
import { PAGE_SIZE, RANKS, defaultSort, loadRows } from "./rows.js";

/** @typedef {import("../../kit.js").Column} Column */

export const styles = ["limits"];

/** @type {Column} */
const NAME = {
  id: "name",
  title: "Name",
  width: "21%",
  value: (row) => row.name,
  cell: (row) => h("div.row", limitLink(row.name), badges(row)),
};

/** @type {Column[]} */
const DEFINITION = [
  {
    id: "rate",
    title: "Allows",
    width: "19%",
    wrap: true,
    cell: (row) => [allowance(row), !isBan(row) && h("div.sub", sharing(row))],
  },
  { id: "scope", title: "Applies to", width: "18%", optional: true, cell: briefScope },
];

/** @type {Column[]} */
const TRAFFIC = /** @type {Column[]} */ ([
  { id: "key", title: "Top key's usage", width: "17%", wrap: true, cell: topKey },
  {
    id: "allowed",
    title: "Allowed",
    numeric: true,
    cell: ({ traffic }) =>
      traffic &&
      h("span.limits-trend", sparkline(traffic.series.allowed), h("span", fmt.rate(traffic.per_second.allowed))),
  },
  {
    id: "denied",
    title: "Denied",
    numeric: true,
    cell: ({ traffic }) => traffic && denials(traffic.per_second, fmt.rate),
  },
]).map((column) => ({ ...column, value: ({ traffic }) => traffic && RANKS.get(column.id)?.(traffic) }));

/** @param {any} row */
function topKey({ name, traffic }) {
  const key = traffic?.keys[0];
  if (!key) return null;
  const text = h("span.limits-key", keyLink(key, name), h("span.muted", `${Math.round(usedShare(key) * 100)}%`));
  return meter(usedShare(key), { label: "Used at its last decision", text });
}

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const actions = button("Create limit", { kind: "primary", icon: "plus", scope: "admin", href: href("limit") });
  const text = "A request passes only if every limit that it matches has capacity.";
  page.append(pageHeader({ title: "Limits", text, actions }));
  if (hasOnlyBudget()) return page.append(budgetPointer());

  const [coverage, count] = [h("div"), h("span.muted.small")];
  const stored = table({
    label: "Limits",
    key: (row) => row.name,
    columns: [NAME, ...DEFINITION, ...(can("read") ? TRAFFIC : [])],
    filter: "Filter by name or label",
    sort: defaultSort(),
    pageSize: PAGE_SIZE,
    remote: true,
    toolbar: count,
    actions: (row) => limitActions(row),
    empty: {
      icon: "gauge",
      title: "No limits yet",
      text: "Every request is allowed. Create a limit, such as five searches per second for each user.",
      command: piped(
        { name: "search", match: { endpoint: "search" }, by: ["user"], rate: 5, per: "1s" },
        command("limits", "put", "-"),
      ),
    },
  });
  const inline = table({
    id: "inline",
    label: "Other active limits",
    key: (row) => row.name,
    columns: [{ ...NAME, width: "60%" }, ...TRAFFIC],
    sort: "-denied",
    empty: { title: "None" },
  });
  const others = card(
    { title: "Other active limits", text: "Limits that requests define, and circuit breakers.", flush: true },
    inline,
  );
  others.hidden = true;
  page.append(coverage, card({ flush: true }, stored), others);

  const poll = page.poll(loadRows, (data) => {
    const { truncated, limits } = data.activity;
    update(coverage, coverageNotice(data.activity.coverage));
    update(count, fmt.count(data.total, "limit"), truncated && ` · sorting by traffic ranks the top ${limits.length}`);
    stored.set(data.stored, data.total);
    inline.set(data.inline);
    others.hidden = !data.inline.length;
  });
  page.onQuery(() => poll.refresh());
}
