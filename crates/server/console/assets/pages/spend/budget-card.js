// The table of budgets, with what is left and when it runs out.
import { badge, can, card, command, fmt, h, link, meter, notice, query, table, userText } from "../../kit.js";
import { regionText } from "../limits/regions.js";
import { allowance, amount, reservedNote, usedShare } from "./amounts.js";
import { loadBudgets } from "./budgets.js";
/** @import { Column, Page } from "../../kit.js" */
/** @import { Budget } from "./budgets.js" */

/** @type {Column<Budget>[]} */
const COLUMNS = [
  { id: "name", title: "Budget", value: title, cell: nameCell },
  { id: "amount", title: "Amount", value: (budget) => budget.limit, cell: amountCell },
  { id: "used", title: "Used", width: "22%", value: usedShare, cell: usedCell },
  {
    id: "left",
    title: "Left",
    numeric: true,
    value: ({ limit, spent }) => limit - (spent ?? 0),
    cell: ({ limit, spent, unit }) => (spent === null ? "–" : amount(Math.max(0, limit - spent), unit)),
  },
  {
    id: "forecast",
    title: "Forecast",
    value: (budget) => Math.min(budget.runsOutAt ?? Infinity, Number.MAX_VALUE),
    cell: forecastCell,
  },
  {
    id: "resets",
    title: "Resets",
    value: (budget) => budget.resetsAt,
    cell: ({ resetsAt }) => h("span", { title: fmt.dateTime(resetsAt) }, fmt.relative(resetsAt)),
  },
];

/** @param {Page} page */
export function appendBudgets(page) {
  const list = table({
    id: "budgets",
    label: "Budgets",
    key: ({ name, team, key, prefix, region }) => `${name} ${prefix} ${region} ${key ?? team}`,
    filter: "Filter budgets",
    search: ({ name, team, region }) => `${name} ${team ?? ""} ${region ?? ""}`,
    sort: "-used",
    pageSize: 10,
    columns: COLUMNS,
    empty: {
      icon: "dollar",
      title: "No budgets",
      text: "Create a key with a budget to cap what a team can spend.",
      command: command("keys", "create", "--team", "search", "--budget", "$500/month"),
    },
  });
  const warning = notice(
    "info",
    "There are too many budgets to read them all",
    link("limits", {}, "Search all limits"),
  );
  warning.hidden = true;
  const text = "Forecasts assume the pace of the last week, or of today for a daily budget.";
  page.append(card({ title: "Budgets", text, flush: true }, list), warning);

  const show = (/** @type {{budgets: Budget[], truncated: boolean}} */ { budgets, truncated }) => {
    list.set(selected(budgets));
    warning.hidden = !truncated;
  };
  page.poll(loadBudgets, show, { every: 5000, into: list });
}

/**
 * Keeps the budgets that can apply to the team or key of the page's filters.
 * @param {Budget[]} budgets
 */
function selected(budgets) {
  const key = query.get("key");
  const team = query.get("team") || budgets.find((budget) => budget.key === key)?.team;
  return budgets.filter((budget) => (!key || (budget.key ?? key) === key) && (!team || (budget.team ?? team) === team));
}

/** @param {Budget} budget */
function title({ key, team, name }) {
  return key ?? team ?? name;
}

/** @param {Budget} budget */
function nameCell(budget) {
  const { key, team, name } = budget;
  const text = userText(title(budget));
  const owner = key ? `Key${team ? ` of team ${team}` : ""}` : team ? "Whole team" : "Limit";
  const isCustom = (key || team) && !/^(key|team)\./.test(name);
  const region = budget.region !== undefined && regionText(budget.region);
  return [
    can("read") ? link("limit", { name }, text) : text,
    h("div.sub", userText([owner, isCustom && name, budget.prefix, region].filter(Boolean).join(" · "))),
  ];
}

/** @param {Budget} budget */
function amountCell(budget) {
  const { pace, unit } = budget;
  if (!pace) return allowance(budget);
  return [allowance({ ...budget, limit: pace.rate }), h("div.sub", `in bursts of up to ${amount(pace.burst, unit)}`)];
}

/** @param {Budget} budget */
function usedCell(budget) {
  if (budget.each.length) return h("span.muted", `Separate for each ${budget.each.join(" and ")}`);
  if (budget.spent === null) return h("span.muted", "Open the budget to see its usage");
  const text = fmt.percent(usedShare(budget));
  return [meter(usedShare(budget), { label: `Used of ${title(budget)}`, text }), reservedNote(budget)];
}

/** @param {Budget} budget */
function forecastCell({ limit, spent, rolling, runsOutAt = Infinity }) {
  if (spent === null) return "–";
  if (spent >= limit) return badge("Used up", "bad");
  if (spent === 0) return badge("Unused");
  if (rolling) return badge("Refills gradually");
  if (runsOutAt === Infinity) return badge("Lasts until reset", "good");
  const minutes = Math.round((runsOutAt - Date.now()) / 60_000);
  const when = minutes < 1 ? "within a minute" : `in ${fmt.duration(minutes * 60_000)}`;
  return h("span", { title: fmt.dateTime(runsOutAt) }, badge(`Runs out ${when}`, "warn"));
}
