// The live state of a key's buckets.

import { badge, card, commandBlock, curl, fmt, h, labelChips, notice, table, update } from "../../kit.js";
import {
  algorithm,
  amount,
  badges,
  briefScope,
  isBan,
  limitLink,
  terms,
  usage,
  usedShare,
} from "../limits/describe.js";
import { regionText } from "../limits/regions.js";
import { bucketPath, bucketsOf, omittedPlan, waitOf } from "./buckets.js";
import { usageHistory } from "./history.js";
import { outlookOf } from "./outlook.js";

/** @typedef {import("../limits/describe.js").Key} Key */
/** @typedef {import("./buckets.js").Row} Row */

/** @type {import("../../kit.js").Column<Row>[]} */
const COLUMNS = [
  {
    id: "name",
    title: "Limit",
    width: "28%",
    wrap: true,
    value: ({ bucket }) => bucket.name,
    cell: ({ definition, region }) => [
      h("div.row", limitLink(definition.name), badges(definition), region !== undefined && badge(regionText(region))),
      h("div.sub", terms(definition)),
      !isBan(definition) && h("div.sub", algorithm(definition)),
    ],
  },
  { id: "scope", title: "Applies to", width: "20%", cell: ({ definition }) => briefScope(definition) },
  {
    id: "used",
    title: "Usage",
    width: "20%",
    wrap: true,
    value: ({ bucket }) => usedShare(bucket),
    cell: usageCell,
  },
  { id: "wait", title: "Passes", width: "13%", value: waitOf, cell: passes },
  {
    id: "full",
    title: "Full again",
    value: ({ bucket }) => bucket.reset_after_ms,
    cell: ({ bucket }) => (bucket.reset_after_ms ? `in ${fmt.duration(bucket.reset_after_ms)}` : null),
  },
];

/** @param {import("../../kit.js").Page} page @param {Key} key @param {string} limit A limit to include in any case. */
export function standing(page, key, limit) {
  const summary = h("div.stack");
  const list = table({
    label: "Buckets",
    key: ({ bucket, region }) => (region ? `${bucket.name} in ${region}` : bucket.name),
    columns: COLUMNS,
    filter: "Filter limits",
    sort: "-used",
    pageSize: 10,
    actions: actionsOf,
    empty: {
      icon: "bucket",
      title: "No stored limit counts this key",
      text: "Labels must match exactly, and some limits need an endpoint. Limits in code appear under Next request.",
    },
  });
  const outlook = card(
    { title: "Next request" },
    h("div", labelChips({ prefix: key.prefix, ...key.labels })),
    summary,
    commandBlock(curl("GET", bucketPath(key))),
  );
  const history = usageHistory(page);
  const details = h(
    "div.stack",
    card({ title: "Buckets", text: "Every limit that requests with these labels can match.", flush: true }, list),
    history,
  );

  page.poll(
    async () => {
      const { rows, omitted } = await bucketsOf(key, limit);
      return { omitted, ...(await outlookOf(key, limit, rows, omitted)) };
    },
    ({ rows, omitted, verdict }) => {
      details.hidden = false;
      list.set(rows);
      history.set(rows);
      update(
        summary,
        verdict,
        omitted > 0 &&
          notice(
            "warn",
            `${fmt.count(omitted, "more limit")} may apply`,
            "Add labels, such as endpoint, to narrow the list.",
          ),
      );
    },
    {
      into: [summary, list],
      // The outlook explains a missing permission once for the whole page.
      onError: ({ status }) => void (details.hidden = status === 401 || status === 403),
    },
  );
  return { outlook, details };
}

/** The dialogs load on demand, to keep the page light. @param {Row} row */
function actionsOf({ bucket, definition }) {
  const action = (/** @type {string} */ label, /** @type {keyof typeof import("./corrections.js")} */ name) => ({
    label,
    scope: "admin",
    danger: name === "reset",
    run: async () => (await import("./corrections.js"))[name](bucket, definition),
  });
  const hasUsage = !isBan(definition) && definition.algorithm !== "concurrency";
  const takesCredits = hasUsage && definition.algorithm.endsWith("window") && !definition.shared_strict;
  const isReconcilable = hasUsage && definition.unit === "cost_micros" && !definition.rate_by && !definition.anchor;
  return [
    ...(takesCredits ? [action("Grant credits", "grant")] : []),
    ...(hasUsage ? [action("Set usage", "setUsage"), action("Adjust usage", "adjust")] : []),
    ...(isReconcilable ? [action("Reconcile with spend", "reconcile")] : []),
    action("Reset", "reset"),
  ];
}

/** @param {Row} row */
function usageCell(row) {
  const [{ bucket, definition }, plan] = [row, omittedPlan(row)];
  const credits = amount(bucket.credits, definition.unit);
  if (!plan)
    return [usage(bucket, definition.unit), bucket.credits > 0 && h("div.sub", `Includes credits for ${credits}`)];
  return [
    h("div", `${amount(bucket.used, definition.unit)} used`),
    bucket.credits > 0 && h("div.sub", `Has credits for ${credits}`),
    h("div.sub", `Add the label ${plan} to see the quota`),
  ];
}

/** @param {Row} row */
function passes(row) {
  const wait = waitOf(row);
  if (row.isLifted) return badge("Does not apply");
  if (omittedPlan(row)) return badge("Depends on plan");
  if (!wait) return badge("Now", "good");
  if (row.definition.shadow) return badge("Would deny", "warn");
  return badge(wait === Infinity ? "Never" : `In ${fmt.duration(wait)}`, "bad");
}
