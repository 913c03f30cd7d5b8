// Dialogs that silence, test and explain alerts.

import {
  FieldError,
  actionDialog,
  api,
  command,
  dialog,
  facts,
  form,
  h,
  labelChips,
  labelPairs,
  labelsField,
  notice,
  numberField,
  option,
  selectField,
  session,
  textField,
  update,
} from "../../kit.js";
import { firesWhen, resolvesWhen, severityBadge } from "./metrics.js";

/** @type {[string, string][]} */
const UNITS = [
  ["m", "Minutes"],
  ["h", "Hours"],
  ["d", "Days"],
];
/** @type {Record<string, number>} */
const UNIT_MS = { m: 60_000, h: 3_600_000, d: 86_400_000 };

/** @param {Record<string, string>} matchers */
export const silence = (matchers) =>
  actionDialog({
    title: "Silence alerts",
    text: "Matching alerts still appear here, but send no notifications.",
    fields: [
      labelsField({
        name: "matchers",
        label: "Alerts to match",
        value: matchers,
        suggestions: ["rule", "severity", "limit", "node", "queue"],
        hint: "An alert must match every label. In a value, * matches any text.",
      }),
      numberField({
        name: "duration",
        label: "Duration",
        value: 2,
        min: 1,
        integer: true,
        required: true,
        half: true,
        errors: ["duration_ms"],
      }),
      selectField({ name: "unit", label: "Unit", value: "h", options: UNITS, half: true }),
      textField({ name: "comment", label: "Reason", placeholder: "Planned load test" }),
      textField({ name: "author", label: "Author", value: session.name || "console", required: true }),
    ],
    submit: "Silence",
    command: ({ matchers, duration, unit, comment, author }) => {
      const pairs = labelPairs(matchers);
      const options = [
        option("--for", duration && duration + unit),
        option("--comment", comment),
        option("--author", author),
      ];
      return command("alerts", "silence", options, pairs.some((pair) => pair.startsWith("-")) && "--", pairs);
    },
    run: ({ matchers, duration, unit, comment, author }) => {
      if (matchers.rule === "") throw new FieldError("matchers", "Enter a rule name, or * for all rules.");
      return api.post("/v1/silences", { matchers, comment, author, duration_ms: Number(duration) * UNIT_MS[unit] });
    },
    done: "Silence created",
  });

/** @param {any} silence */
export const endSilence = ({ id, matchers }) =>
  actionDialog({
    title: "End this silence",
    text: "Matching alerts that still fire will notify their receivers.",
    fields: [matcherChips(matchers)],
    submit: "End silence",
    danger: true,
    command: () => command("alerts", "unsilence", id),
    run: () => api.delete(`/v1/silences/${id}`),
    done: "Silence ended",
  });

/** @param {string} receiver */
export const testReceiver = (receiver) =>
  actionDialog({
    title: `Test ${receiver}`,
    text: "The receiver gets a real notification that is marked as a test.",
    submit: "Send test",
    command: () => command("alerts", "test", "--receiver", receiver),
    run: () => api.post("/v1/alerts/test", { receiver }),
    result: ({ receipt }) => notice("good", "Delivered", h("span.prose", receipt)),
  });

/** Shows where an alert is routed, and lets the user try other labels. @param {{rule: string, metric?: string, labels?: Record<string, string>}} alert */
export function explain({ rule, metric, labels = {} }) {
  const result = h("div.stack", { "aria-live": "polite" });
  const question = form({
    fields: [
      labelsField({
        name: "labels",
        label: "Labels of the alert",
        value: labels,
        hint: "Routes and silences match these labels.",
      }),
    ],
    submit: "Explain",
    command: ({ labels }) => command("alerts", "explain", rule, option("--label", labelPairs(labels))),
    run: async ({ labels }) => {
      update(result);
      /** @type {{metrics: any[]}} */
      const { metrics } = await api.get("/v1/alerts/explain", { ...labels, rule });
      const shown = metrics.filter((each) => !metric || each.metric === metric);
      update(
        result,
        shown.map((each) => explanation({ rule, ...each })),
      );
    },
  });
  dialog({ title: `How ${rule} is routed` }, result, question);
  question.submit();
}

/** @param {any} rule */
const explanation = (rule) =>
  facts([
    ["Severity", severityBadge(rule)],
    ["Fires when", firesWhen(rule)],
    ["Resolves when", resolvesWhen(rule)],
    [
      "Route",
      rule.route === null
        ? "None matches, so the rule's default applies"
        : `Route ${rule.route + 1} is the first match`,
    ],
    ["Notifies", receiverList(rule)],
    rule.silenced_by.length > 0 && ["Silenced by", `Silence ${rule.silenced_by.join(", ")}`],
    rule.inhibited_by && ["Suppressed by", `The outage of node ${rule.inhibited_by}`],
  ]);

/** @param {any} rule */
export const receiverList = ({ receivers }) => receivers.join(", ") || "No receiver";

/** @param {Record<string, string | string[]>} matchers */
export function matcherChips(matchers) {
  const entries = Object.entries(matchers).map(([label, patterns]) => [label, [patterns].flat().join(" | ")]);
  return entries.length ? labelChips(Object.fromEntries(entries)) : "Every alert";
}
