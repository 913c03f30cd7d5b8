// The period, grouping and filters of the report. They live in the URL, under the names that the API uses.
import { button, fmt, h, href, query, update, userText } from "../../kit.js";

export const GROUPS = ["team", "key", "model", "user", "provider"];
const FILTERS = [...GROUPS, "prefix"];

/** A report includes the day on which its period starts, so this covers 30 days. */
const DEFAULT_SINCE = "29d";

export const groupBy = () => GROUPS.find((name) => name === query.get("by")) ?? "team";

/** @param {string[]} names */
const present = (names) =>
  Object.fromEntries(names.filter((name) => query.get(name)).map((name) => [name, query.get(name)]));

export const filters = () => present(FILTERS);

/** @returns {Record<string, string>} */
export const selection = () => ({ since: DEFAULT_SINCE, ...present(["since", "until"]), ...filters() });

/** @param {Record<string, string>} changes */
const urlWith = (changes) =>
  href("spend", { ...present(["since", "until", "by", "measure"]), ...filters(), ...changes });

/**
 * Returns the URL that narrows the report to one group, and splits that by the next dimension.
 * @param {string} by
 * @param {string} value
 */
export function drillDown(by, value) {
  const candidates = by === "key" ? GROUPS.slice(2) : GROUPS;
  return urlWith({ [by]: value, by: candidates.find((name) => name !== by && !query.get(name)) ?? by });
}

function presets() {
  const now = new Date();
  const lastMonth = new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth(), 0)).toISOString().slice(0, 7);
  return [
    { title: "Today", since: "today", until: "" },
    { title: "Last 7 days", since: "6d", until: "" },
    { title: "Last 30 days", since: DEFAULT_SINCE, until: "" },
    { title: "Last 90 days", since: "89d", until: "" },
    { title: "This month", since: "month", until: "" },
    { title: "Last month", since: lastMonth, until: lastMonth },
  ];
}

/**
 * The controls of the period, and a button that removes each filter.
 * @param {() => void} onChange
 */
export function selectionBar(onChange) {
  const periods = presets();
  const options = [...periods.map(({ title }) => h("option", title)), h("option", { disabled: true }, "Custom")];
  /** @type {HTMLSelectElement} */
  const preset = h(
    "select",
    { "aria-label": "Period", onchange: () => choose(periods[preset.selectedIndex]) },
    options,
  );
  const first = h("input", { type: "date", "aria-label": "First day", onchange: chooseDays });
  const last = h("input", { type: "date", "aria-label": "Last day", onchange: chooseDays });

  function chooseDays() {
    // A year that is still being typed starts with zeros.
    if (first.value > "2" && last.value > "2") choose({ since: first.value, until: last.value });
  }
  /** @param {{since: string, until: string}} days */
  function choose({ since, until }) {
    query.set({ since, until });
    redraw();
    onChange();
  }
  const chips = h("div.row");
  function redraw() {
    const { since, until = "" } = selection();
    preset.value = periods.find((period) => period.since === since && period.until === until)?.title ?? "Custom";
    update(chips, Object.entries(filters()).map(chip));
  }
  /** @param {[string, string]} filter */
  function chip([name, value]) {
    const onclick = () => {
      query.set({ [name]: null });
      redraw();
      preset.focus();
      onChange();
    };
    const remove = button(`Remove the ${name} filter`, {
      icon: "x",
      iconOnly: true,
      small: true,
      kind: "ghost",
      onclick,
    });
    return h("span.spend-filter", h("span.muted", fmt.words(name)), userText(value), remove);
  }

  redraw();
  return {
    el: h("div.row.spend-selection", preset, h("div.spend-days", first, h("span.muted", "to"), last), chips),
    /** @param {{since: string, until: string}} report */
    set({ since, until }) {
      if (document.activeElement === first || document.activeElement === last) return;
      [first.value, last.value] = [since, until];
    },
  };
}
