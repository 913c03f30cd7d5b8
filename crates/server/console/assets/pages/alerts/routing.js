// Tables of the configured rules, routes and receivers, and of undelivered notifications.

import { badge, button, fmt, h, table, timeAgo, userText } from "../../kit.js";
import { matcherChips, receiverList, testReceiver } from "./actions.js";
import { alertActions } from "./lists.js";
import { firesWhen, severityBadge, severityRank } from "./metrics.js";

/** One row for each metric of a rule. The label `signal` distinguishes them. @param {{rule: string, metrics: any[]}} rule */
export const ruleRows = ({ rule, metrics }) =>
  metrics.map((each) => ({ rule, ...each, labels: metrics.length > 1 ? { signal: each.metric } : {} }));

export const ruleTable = () =>
  table({
    id: "rules",
    label: "Rules",
    filter: "Filter rules",
    sort: "rule",
    pageSize: 50,
    key: (row) => `rule ${row.rule} on ${row.metric}`,
    search: (row) => row.severity,
    columns: [
      { id: "rule", title: "Rule", value: (row) => row.rule, cell: (row) => h("span.strong", userText(row.rule)) },
      { id: "severity", title: "Severity", value: severityRank, cell: severityBadge },
      { id: "fires", title: "Fires when", wrap: true, value: firesWhen },
      { id: "notifies", title: "Notifies by default", value: receiverList },
    ],
    actions: alertActions,
    empty: {
      icon: "bell",
      title: "All rules are disabled",
      text: "Enable them under alerts.rules in the configuration file.",
    },
  });

export const routeTable = () =>
  table({
    id: "routes",
    label: "Routes",
    key: (row) => row.name,
    columns: [
      { id: "route", title: "Order", cell: (row) => row.name },
      { id: "matches", title: "Matches", cell: (row) => matcherChips(row.matchers) },
      { id: "notifies", title: "Notifies", wrap: true, cell: receiverList },
    ],
    empty: {
      icon: "sliders",
      title: "No routes",
      text: "Each rule notifies its own receivers. To select them by label, add alerts.routes to the configuration file.",
    },
  });

export const receiverTable = () =>
  table({
    id: "receivers",
    label: "Receivers",
    key: (row) => row.name,
    columns: [
      { id: "name", title: "Receiver", value: (row) => row.name },
      {
        id: "state",
        title: "Delivery",
        cell: (row) => (row.pending ? badge(`${row.pending} pending`, "warn") : badge("None pending")),
      },
      {
        id: "test",
        title: "Test",
        numeric: true,
        cell: (row) => button("Send test", { small: true, scope: "admin", onclick: () => testReceiver(row.name) }),
      },
    ],
    empty: {
      icon: "plug",
      title: "No receivers",
      text: "Add Slack, PagerDuty, email, a webhook or Alertmanager to each node's configuration file, then reload it.",
      command: "alerts:\n  receivers:\n    slack: {url_file: slack.url}",
    },
  });

export const outboxTable = () =>
  table({
    id: "outbox",
    label: "Undelivered notifications",
    sort: "-created",
    key: (row) => row.id ?? [row.receiver, row.rule, row.says, row.written_ms].join(" "),
    columns: [
      {
        id: "rule",
        title: "Notification",
        value: (row) => (row.rule && row.rule !== row.says ? `${row.rule} (${row.says})` : fmt.words(row.says)),
      },
      { id: "receiver", title: "Receiver", value: (row) => row.receiver },
      { id: "created", title: "Created", value: (row) => row.written_ms, cell: (row) => timeAgo(row.written_ms) },
      {
        id: "state",
        title: "State",
        cell: (row) => (row.given_up_ms ? badge("Abandoned", "bad") : badge("Pending", "warn")),
      },
      {
        id: "detail",
        title: "Detail",
        wrap: true,
        cell: (row) => row.reason ?? `${fmt.count(row.attempts, "attempt")}, next due ${fmt.relative(row.due_ms)}`,
      },
    ],
    empty: { icon: "check", title: "Nothing is waiting for delivery" },
  });
