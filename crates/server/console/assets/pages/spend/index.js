// Spend: dollars and tokens by team, key, model and day, and the budgets.
import {
  button,
  can,
  card,
  fmt,
  h,
  link,
  notice,
  pageHeader,
  plot,
  segmented,
  session,
  stats,
  update,
} from "../../kit.js";
import { MONEY, dollars, measure, roundDollars } from "./amounts.js";
import { breakdown } from "./breakdown.js";
import { appendBudgets } from "./budget-card.js";
import { exportCsv } from "./export.js";
import { dailySeries, elapsedDays, loadReport } from "./report.js";
import { GROUPS, selectionBar } from "./selection.js";
/** @import { Report } from "./report.js" */

export const styles = ["spend", "keys"];

const SCOPES = ["read", "llm", "jobs"];

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const onChange = () => page.refresh();
  const groups = segmented({
    label: "Group by",
    param: "by",
    options: GROUPS.map((name) => [name, fmt.words(name)]),
    onChange,
  });
  const measures = segmented({
    label: "Measure",
    param: "measure",
    options: [
      ["cost", "Cost"],
      ["tokens", "Tokens"],
      ["calls", "Calls"],
    ],
    onChange,
  });
  const unit = () => (measures.value() === "cost" ? MONEY : measures.value());
  const format = (/** @type {number} */ value) => (unit() === MONEY ? roundDollars(value) : fmt.compact(value));
  const chart = plot({ label: "Daily spend", kind: "bars", days: true, height: 240, format });
  const daily = card({ title: "Daily spend", text: "Days are in UTC.", actions: measures }, chart);
  const [bar, summary, list] = [selectionBar(onChange), h("div.stack"), breakdown()];
  const body = h(
    "div.stack",
    summary,
    daily,
    card({ title: "Breakdown", text: "Select a name to see only its spend.", flush: true }, list),
  );
  page.append(header(), h("div.row.between", bar, h("div.row", h("span.muted", "By"), groups)), body);

  /** @param {Report} report */
  function show(report) {
    const { days, series } = dailySeries(report, unit());
    daily.hidden = !series.length;
    bar.set(report);
    update(summary, totals(report), caveat(report.total));
    chart.set(days, series);
    list.set(report);
  }
  page.poll(loadReport, show, { every: 5000, into: body });
  if (can(SCOPES)) appendBudgets(page);
}

function header() {
  const createKey = async () => (await import("../keys/dialogs.js")).createKey();
  return pageHeader({
    title: "Spend",
    text: `The cost of ${can("read") && !session.bound ? "all" : "your"} LLM calls and batch jobs, across the cluster.`,
    actions: [
      button("Export CSV", { icon: "download", scope: SCOPES, onclick: exportCsv }),
      button("Create key", { kind: "primary", icon: "plus", scope: "admin", onclick: createKey }),
    ],
  });
}

/** @param {Report} report */
function totals(report) {
  const { total } = report;
  const [cost, calls, days] = [measure(total, MONEY), measure(total, "calls"), elapsedDays(report).count];
  const compact = (/** @type {string} */ unit) => fmt.compact(measure(total, unit));
  return stats([
    {
      label: "Total cost",
      value: dollars(cost),
      hint: total.estimated_calls
        ? `Includes ${fmt.count(total.estimated_calls, "estimated call")}`
        : fmt.count(report.rows.length, report.by),
    },
    { label: "Daily average", value: dollars(cost / days), hint: `Over ${fmt.count(days, "day")}` },
    {
      label: "Tokens",
      value: compact("tokens"),
      hint: `${compact("input_tokens")} in, ${compact("output_tokens")} out`,
    },
    { label: "Calls", value: compact("calls"), hint: calls ? `${dollars(cost / calls)} a call` : "None yet" },
  ]);
}

/** @param {any} total */
const caveat = ({ unpriced_calls }) =>
  unpriced_calls > 0 &&
  notice(
    "warn",
    `The cost omits ${fmt.count(unpriced_calls, "call")} without a price`,
    can("admin")
      ? link("providers", {}, "Set the prices of your models")
      : "Ask an administrator to set the prices of your models.",
  );
