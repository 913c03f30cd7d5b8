// Tables of firing alerts, resolved alerts and silences.

import { badge, command, fmt, h, href, labelChips, labelPairs, navigate, table, timeAgo, userText } from "../../kit.js";
import { endSilence, explain, matcherChips, silence } from "./actions.js";
import { reading, severityBadge, severityRank } from "./metrics.js";

/** @param {any} alert */
const nameOf = ({ rule, labels }) => [rule, ...labelPairs(labels)].join(" ");

/** @param {any} alert */
export const alertActions = (alert) => [
  { label: "Explain routing", run: () => explain(alert) },
  { label: "Silence", scope: "admin", run: () => silence({ ...alert.labels, rule: alert.rule }) },
  alert.labels?.limit && { label: "Open limit", run: () => navigate(href("limit", { name: alert.labels.limit })) },
  alert.labels?.queue && { label: "Open queue", run: () => navigate(href("queue", { name: alert.labels.queue })) },
];

/** @type {import("../../kit.js").Column<any>} */
const SUBJECT = {
  id: "labels",
  title: "Affects",
  value: ({ labels }) => labelPairs(labels).join(" "),
  cell: ({ labels }) => (labelPairs(labels).length ? labelChips(labels) : "Whole cluster"),
};

export const firingTable = () =>
  table({
    label: "Firing alerts",
    filter: "Filter alerts",
    sort: "severity",
    key: nameOf,
    search: (alert) => alert.severity,
    columns: [
      {
        id: "rule",
        title: "Alert",
        value: (alert) => alert.rule,
        cell: (alert) => [h("span.strong", userText(alert.rule)), h("div.sub", reading(alert))],
      },
      { id: "severity", title: "Severity", value: severityRank, cell: severityBadge },
      SUBJECT,
      { id: "since", title: "Started", value: (alert) => alert.since_ms, cell: (alert) => timeAgo(alert.since_ms) },
      { id: "state", title: "State", value: state },
    ],
    actions: alertActions,
    empty: {
      icon: "check",
      title: "No alerts are firing",
      text: "Open the Rules tab to see what Tollgate watches for.",
    },
  });

/** @param {any} alert */
function state({ silenced_by, inhibited_by, flapping }) {
  if (silenced_by.length) return "Silenced";
  if (inhibited_by) return `Suppressed: node ${inhibited_by} is down`;
  return flapping ? "Suppressed: flapping" : "Active";
}

export const historyTable = () =>
  table({
    id: "history",
    label: "Resolved alerts",
    filter: "Filter history",
    sort: "-resolved",
    key: (alert) => `${nameOf(alert)} at ${new Date(alert.from_ms).toISOString()}`,
    columns: [
      {
        id: "rule",
        title: "Alert",
        value: (alert) => alert.rule,
        cell: (alert) => h("span.strong", userText(alert.rule)),
      },
      SUBJECT,
      {
        id: "started",
        title: "Started",
        value: (alert) => alert.from_ms,
        cell: (alert) => fmt.dateTime(alert.from_ms),
      },
      { id: "resolved", title: "Resolved", value: (alert) => alert.until_ms, cell: (alert) => timeAgo(alert.until_ms) },
      {
        id: "lasted",
        title: "Lasted",
        numeric: true,
        value: (alert) => alert.until_ms - alert.from_ms,
        cell: (alert) => fmt.duration(alert.until_ms - alert.from_ms),
      },
    ],
    actions: alertActions,
    empty: { icon: "clock", title: "No resolved alerts", text: "The last 100 alerts appear here after they resolve." },
  });

export const silenceTable = () =>
  table({
    id: "silences",
    label: "Silences",
    filter: "Filter silences",
    sort: "ends",
    key: (row) => `silence ${row.id}`,
    columns: [
      {
        id: "matches",
        title: "Matches",
        value: (row) => labelPairs(row.matchers).join(" "),
        cell: (row) => matcherChips(row.matchers),
      },
      { id: "reason", title: "Reason", wrap: true, value: (row) => row.comment || null },
      { id: "author", title: "Author", value: (row) => row.author, cell: (row) => userText(row.author) },
      {
        id: "state",
        title: "State",
        value: (row) => row.from_ms,
        cell: (row) => (row.active ? badge("Active", "info") : badge(`Starts ${fmt.relative(row.from_ms)}`)),
      },
      { id: "ends", title: "Ends", value: (row) => row.until_ms, cell: (row) => timeAgo(row.until_ms) },
      { id: "id", title: "ID", numeric: true, value: (row) => row.id, cell: (row) => String(row.id) },
    ],
    actions: (row) => [{ label: "End silence", scope: "admin", danger: true, run: () => endSilence(row) }],
    empty: {
      icon: "bell",
      title: "No silences",
      text: "Create one to stop notifications during maintenance or a load test.",
      command: command("alerts", "silence", "rule=breaches", "--for", "2h"),
    },
  });
