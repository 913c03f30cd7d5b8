// The list of limits with their live traffic.

import {
  button,
  can,
  card,
  command,
  fmt,
  h,
  href,
  meter,
  pageHeader,
  sparkline,
  table,
  update,
  userText,
} from "../../kit.js";
import { limitActions, piped } from "./changes.js";
import {
  allowance,
  badges,
  briefScope,
  bursts,
  inlineLink,
  isBan,
  keyLink,
  limitLink,
  routeText,
  plans,
  sharing,
  usedShare,
} from "./describe.js";
import { budgetPointer, hasOnlyBudget } from "./own-budget.js";
import { coverageNotice, denials } from "./recording.js";
import { PAGE_SIZE, RANKS, defaultSort, loadRows } from "./rows.js";

/** @typedef {import("../../kit.js").Column} Column */

export const styles = ["limits"];

/** @type {Column} */
const NAME = {
  id: "name",
  title: "Name",
  width: "19%",
  value: (row) => row.name,
  cell: (row) => h("div.row", limitLink(row.name), badges(row)),
};

/** @type {Column[]} */
const DEFINITION = [
  {
    id: "rate",
    title: "Allows",
    width: "23%",
    wrap: true,
    cell: (row) => [
      allowance(row),
      !isBan(row) && h("div.sub", [sharing(row), bursts(row), plans(row)].filter(Boolean).join(", ")),
    ],
  },
  { id: "scope", title: "Applies to", width: "17%", optional: true, cell: briefScope },
];

/** @type {Column[]} */
const IN_CODE = [
  {
    id: "name",
    title: "Route",
    width: "30%",
    value: ({ name, inline }) => (inline ? routeText(inline) : name),
    cell: ({ name, inline }) => [
      h("div.row", inlineLink({ name, inline }), inline && badges(inline.definition)),
      inline && h("div.sub", userText(name)),
    ],
  },
  {
    id: "rate",
    title: "Allows",
    width: "29%",
    wrap: true,
    cell: ({ inline }) => inline && [allowance(inline.definition), h("div.sub", bursts(inline.definition))],
  },
];

/** @type {Column[]} */
const TRAFFIC = /** @type {Column[]} */ ([
  { id: "key", title: "Top key's usage", width: "16%", wrap: true, cell: topKey },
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
function topKey({ name, inline, traffic }) {
  const key = traffic?.keys[0];
  if (!key) return null;
  const share = h("span.muted", `${Math.round(usedShare(key) * 100)}%`);
  const text = h("span.limits-key", keyLink(key, { name, inline: inline?.id }), share);
  return meter(usedShare(key), { label: "Used at its last decision", text });
}

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const actions = button("Create limit", { kind: "primary", icon: "plus", scope: "admin", href: href("limit") });
  const text = "A request passes only if every limit that applies to it has capacity.";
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
  const inCode = activeCard("Limits in code", "Limits that middleware or other clients sent in the last minute.", {
    id: "inline",
    columns: [...IN_CODE, ...TRAFFIC],
    filter: "Filter by route or name",
    search: (row) => row.name,
  });
  const guards = activeCard("Other active limits", "Circuit breakers and penalties.", {
    id: "guards",
    columns: [{ ...NAME, width: "59%" }, ...TRAFFIC],
  });
  page.append(coverage, card({ flush: true }, stored), inCode.el, guards.el);

  const poll = page.poll(loadRows, (data) => {
    const { truncated, limits } = data.activity;
    update(coverage, coverageNotice(data.activity.coverage));
    update(count, fmt.count(data.total, "limit"), truncated && ` · sorting by traffic ranks the top ${limits.length}`);
    stored.set(data.stored, data.total);
    inCode.set(data.unstored.filter(({ name }) => name.startsWith("request/")));
    guards.set(data.unstored.filter(({ name }) => !name.startsWith("request/")));
  });
  page.onQuery(() => poll.refresh());
}

/**
 * A table of limits without a stored definition. It is hidden while it has none.
 * @param {string} title @param {string} text
 * @param {Pick<Parameters<typeof table>[0], "id" | "columns" | "filter" | "search">} options
 */
function activeCard(title, text, options) {
  const key = (/** @type {any} */ row) => row.inline?.id ?? row.name;
  const list = table({ ...options, label: title, key, sort: "-denied", empty: { title: "None" } });
  const el = card({ title, text, flush: true }, list);
  el.hidden = true;

  /** @param {any[]} rows */
  function set(rows) {
    list.set(rows);
    el.hidden = !rows.length;
  }
  return { el, set };
}
