// A table that sorts, filters and pages in the browser. It renders only the current page.

import { h, update } from "../lib/dom.js";
import * as fmt from "../lib/format.js";
import { query } from "../lib/url.js";
import { button, menu } from "./button.js";
import { icon } from "./icon.js";
import { emptyState } from "./states.js";

/** @typedef {import("../lib/dom.js").Child} Child */
/**
 * @template Row
 * @typedef {object} Column
 * @property {string} id
 * @property {string} title
 * @property {(row: Row) => any} [value] The value to sort and filter by, and the default cell.
 * @property {(row: Row) => Child} [cell]
 * @property {boolean} [numeric]
 * @property {boolean} [wrap]
 * @property {string} [width]
 * @property {boolean} [optional] Hidden on narrow screens.
 */
/**
 * @typedef {any} Row An item of an API response.
 * @typedef {object} TableOptions
 * @property {string} label
 * @property {(row: Row) => unknown} key
 * @property {Column<Row>[]} columns
 * @property {import("./states.js").Empty} empty
 * @property {string} [id] The prefix of the table's query parameters.
 * @property {string} [filter] The label of the filter box.
 * @property {(row: Row) => string} [search] More text for the filter to match.
 * @property {string} [sort] A column ID, prefixed with `-` for descending order.
 * @property {boolean} [remote] The server filters, sorts and pages. `set` receives one page and the total.
 * @property {number} [pageSize]
 * @property {Child} [toolbar]
 * @property {(row: Row) => import("./button.js").MenuItems} [actions]
 * @property {(visible: Row[]) => unknown} [onView]
 */
/** @typedef {{q: string, sort: string, page: string}} View */
/** @typedef {(change: Partial<View>) => void} ChangeView */

/** How long after its last movement the pointer counts as aiming at a row. */
const AIMING_MS = 1500;
let aimedAt = -Infinity;

const collator = new Intl.Collator("en", { numeric: true });

/**
 * @param {TableOptions} options
 */
export function table(options) {
  const { label, key, filter, remote, pageSize = 25 } = options;
  const param = (/** @type {string} */ name) => (options.id ? `${options.id}.${name}` : name);
  const view = {
    q: filter ? query.get(param("q")) : "",
    sort: query.get(param("sort"), options.sort),
    page: query.get(param("page")),
  };
  let all = /** @type {Row[]} */ ([]);
  let matching = all;
  let remoteTotal = 0;

  const input = h("input", { type: "search", placeholder: filter, "aria-label": filter, value: view.q });
  input.addEventListener("input", () => change({ q: input.value }));
  const search = filter && h("div.search", icon("search"), input);
  const toolbar = h("div.table-toolbar.row", { hidden: !options.toolbar }, search, options.toolbar);
  const body = h("div");

  /** @type {ChangeView} */
  function change(changed) {
    Object.assign(view, { page: "" }, changed);
    const sort = view.sort === options.sort ? null : view.sort;
    query.set({ [param("q")]: view.q, [param("sort")]: sort, [param("page")]: view.page });
    input.value = view.q;
    matching = remote ? [] : selectRows(all, view, options);
    if (!remote) draw();
  }

  function draw() {
    const total = remote ? remoteTotal : matching.length;
    const hasRows = all.length > 0 || (remote && Boolean(view.q || total));
    const page = Math.max(1, Math.min(parseInt(view.page) || 1, Math.ceil(total / pageSize)));
    const visible = remote ? matching : matching.slice((page - 1) * pageSize, page * pageSize);
    toolbar.hidden = !options.toolbar && !(filter && hasRows);

    if (visible.length) {
      const rows = h(
        "tbody",
        { onpointermove: () => (aimedAt = performance.now()) },
        visible.map((row) => bodyRow(row, options)),
      );
      const grid = h("table", { "aria-label": label }, h("thead", headerRow(view.sort, change, options)), rows);
      update(body, h("div.table-scroll", grid), pager({ page, pageSize, total }, change));
    } else {
      const action = button("Clear filter", { onclick: () => change({ q: "" }) });
      update(
        body,
        emptyState(hasRows ? { icon: "search", title: "Nothing matches this filter", action } : options.empty),
      );
    }
    options.onView?.(visible);
  }

  /** @param {Row[]} rows */
  function set(rows, total = rows.length) {
    const selected = remote ? rows : selectRows(rows, view, options);
    [all, remoteTotal] = [rows, total];
    // Rows keep their order under the pointer, so that a click does not hit another row.
    matching = body.querySelector("tbody:hover") ? inOrderOf(matching, selected, key) : selected;
    draw();
  }

  return {
    el: h("div.table", { class: isWide(options) && "stacking" }, toolbar, body),
    set,
    rows: () => matching,
  };
}

/** Returns whether the columns need more than a phone's width. @param {TableOptions} options */
const isWide = ({ columns }) =>
  columns.reduce((sum, { optional, numeric }) => sum + (optional ? 0 : numeric ? 1 : 2), 0) > 4;

/**
 * Restores the previous order. New rows go last while the pointer moves, and restore the sort order once it rests.
 * @param {any[]} previous @param {any[]} rows @param {(row: any) => unknown} key
 */
function inOrderOf(previous, rows, key) {
  const ranks = new Map(previous.map((row, index) => [key(row), index]));
  const rank = (/** @type {unknown} */ row) => ranks.get(key(row)) ?? previous.length;
  const isHeld = performance.now() - aimedAt < AIMING_MS || rows.every((row) => ranks.has(key(row)));
  return isHeld ? rows.toSorted((a, b) => rank(a) - rank(b)) : rows;
}

/** Filters and sorts rows. Missing values sort last. @param {any[]} rows @param {View} view @param {TableOptions} options */
function selectRows(rows, { q, sort }, { columns, search }) {
  const terms = q.toLowerCase().split(/\s+/).filter(Boolean);
  const matching = rows.filter((row) => {
    if (!terms.length) return true;
    const values = [search?.(row), ...columns.map((column) => (column.numeric ? "" : column.value?.(row)))];
    const text = values
      .filter((value) => typeof value === "string")
      .join("\n")
      .toLowerCase();
    return terms.every((term) => text.includes(term));
  });

  const value = columns.find((column) => column.id === sort.replace(/^-/, ""))?.value;
  if (!value) return matching;
  const sign = sort.startsWith("-") ? -1 : 1;
  return matching
    .map((row) => [value(row), row])
    .sort(([a], [b]) => {
      if (a == null || b == null) return Number(a == null) - Number(b == null);
      return sign * (typeof a === "string" ? collator.compare(a, b) : Number(a > b) - Number(a < b));
    })
    .map(([, row]) => row);
}

/** @param {Column<any>} column */
const classOf = ({ numeric, wrap, optional }) =>
  [numeric && "numeric", wrap && "wrap", optional && "optional"].filter(Boolean).join(" ");

/** @param {string} sort @param {ChangeView} change @param {TableOptions} options */
function headerRow(sort, change, { columns, actions }) {
  const cells = columns.map((column) => {
    const { id, title, width = "" } = column;
    const order = sort === id ? "ascending" : sort === `-${id}` ? "descending" : null;
    const onclick = () => change({ sort: (order ? sort === id : column.numeric) ? `-${id}` : id });
    const content = column.value
      ? h("button", { type: "button", onclick }, title, order && icon(sort === id ? "up" : "down"))
      : title;
    return h("th", { scope: "col", class: classOf(column), "aria-sort": order, style: { width } }, content);
  });
  return h("tr", cells, actions && h("th.actions", h("span.sr-only", "Actions")));
}

/** @param {any} row @param {TableOptions} options */
function bodyRow(row, { columns, key, actions }) {
  const cells = columns.map((column) => {
    const value = (column.cell ?? column.value)?.(row) ?? "–";
    const content = column.numeric && ["number", "bigint"].includes(typeof value) ? fmt.number(value) : value;
    return h("td", { class: classOf(column), "data-title": column.title }, content);
  });
  return h(
    "tr",
    { "data-key": String(key(row)) },
    cells,
    actions && h("td.actions", menu(`Actions for ${key(row)}`, actions(row))),
  );
}

/** @param {{page: number, pageSize: number, total: number}} position @param {ChangeView} change */
function pager({ page, pageSize, total }, change) {
  if (total <= pageSize) return null;
  const [first, last] = [(page - 1) * pageSize + 1, Math.min(total, page * pageSize)];
  const to = (/** @type {number} */ next) => ({
    small: true,
    iconOnly: true,
    onclick: () => change({ page: next > 1 ? String(next) : "" }),
  });
  return h(
    "div.table-pager.row",
    h("span.muted.small.num", `${fmt.number(first)}–${fmt.number(last)} of ${fmt.number(total)}`),
    button("Previous page", { ...to(page - 1), icon: "left", disabled: page === 1 && "This is the first page." }),
    button("Next page", { ...to(page + 1), icon: "right", disabled: last === total && "This is the last page." }),
  );
}
