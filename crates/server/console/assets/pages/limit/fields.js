// The fields of the limit editor.

import { checkField, disclosure, h, labelsField, numberField, selectField, textField, ungrouped } from "../../kit.js";
import { COMMON_LABELS } from "../limits/describe.js";
import { FALLBACKS } from "./draft.js";
import { exceptionsField } from "./exceptions-field.js";

const ALGORITHMS = [
  ["", "Automatic"],
  ["token_bucket", "Token bucket: a steady rate with bursts"],
  ["sliding_window", "Sliding window: a hard quota in any period"],
  ["fixed_window", "Fixed window: a quota that resets"],
  ["leaky_bucket", "Leaky bucket: evenly paced"],
  ["concurrency", "Concurrency: requests in progress"],
];

const UNITS = { integer: true, min: 0, half: true };

/** @param {any} values */
const hasRate = (values) => values.algorithm !== "concurrency";

/** Recognizes a rate with its own period, such as `100/min`. The node parses it. @param {unknown} rate */
const hasPeriod = (rate) => typeof rate === "string" && /^\d.*(\/|\bper\b)/i.test(rate);

function rateField() {
  const hint = "Such as 100 or 100/min. 0 bans matching requests without a plan.";
  const invalid = "Enter a whole number, such as 1000, or a rate, such as 100/min.";
  const number = numberField({ ...UNITS, name: "rate", label: "Rate", required: true, when: hasRate, hint, invalid });
  const { el, get, check } = number;
  const text = () => ungrouped(el.querySelector("input")?.value ?? "");
  return Object.assign(number, {
    get: () => (hasPeriod(text()) ? text() : get()),
    check: () => !hasPeriod(text()) && check(),
  });
}

/** @param {boolean} isNew @param {any} [limit] The definition that the form starts with. */
export const limitFields = (isNew, limit = {}) => [
  textField({ name: "name", label: "Name", required: true, disabled: !isNew, half: true }),
  textField({
    name: "by",
    label: "Count separately by",
    half: true,
    placeholder: "One shared bucket",
    suggestions: COMMON_LABELS,
    hint: "Label names, with commas.",
  }),
  labelsField({
    name: "match",
    label: "Applies to requests with",
    noun: "condition",
    verbatim: true,
    suggestions: ["endpoint", ...COMMON_LABELS],
    hint: "For example, endpoint = /users/{id}, /reports/* or ip = 203.0.113.0/24. Leave empty for every request.",
  }),
  exceptionsField({
    name: "except",
    label: "Except requests with",
    suggestions: ["endpoint", ...COMMON_LABELS],
    hint: "A request is exempt if it meets all conditions of one exception.",
  }),
  textField({
    name: "replaces",
    label: "Replaces",
    placeholder: "No other limit",
    hint: "Names of limits, with commas. They do not apply to the requests that this limit matches.",
  }),
  selectField({
    name: "algorithm",
    label: "Algorithm",
    options: ALGORITHMS,
    hint: "Automatic is a sliding window for a period of a minute or more without a burst, or for plans, and otherwise a token bucket.",
  }),
  rateField(),
  textField({
    name: "per",
    label: "Period",
    half: true,
    required: true,
    when: (values) => hasRate(values) && !hasPeriod(values.rate),
    hint: "Such as 1s, 5m, 1h or 1d.",
  }),
  numberField({
    ...UNITS,
    name: "permits",
    label: "Permits",
    required: true,
    errors: ["burst_limit"],
    when: (values) => !hasRate(values),
  }),
  numberField({
    ...UNITS,
    name: "burst_limit",
    label: "Burst",
    placeholder: "Same as the rate",
    when: (values) => !values.algorithm || values.algorithm.endsWith("bucket"),
  }),
  textField({
    name: "calendar",
    label: "Calendar time zone",
    half: true,
    placeholder: "None",
    hint: "Aligns 1d, 1w or 1mo to midnight.",
    suggestions: ["utc", Intl.DateTimeFormat().resolvedOptions().timeZone],
    when: (values) => values.algorithm === "fixed_window",
  }),
  textField({
    name: "unit",
    label: "Unit",
    half: true,
    placeholder: "requests",
    suggestions: ["tokens", "cost_micros"],
  }),
  checkField({ name: "shadow", label: "Shadow mode", hint: "Count and report, but never deny." }),
  planSection(limit),
  disclosure("Advanced", h("div.fields", advancedFields())),
];

/** These fields stay visible with every algorithm, because saving drops a hidden field. @param {any} limit */
function planSection({ rate_by, anchor, warn_at, lockout, record }) {
  const fields = [
    textField({
      name: "rate_by.label",
      label: "Plan label",
      half: true,
      placeholder: "None",
      errors: ["rate_by"],
      hint: "Selects the rate of a window.",
    }),
    textField({
      name: "anchor",
      label: "Billing day label",
      half: true,
      placeholder: "None",
      hint: "Holds the day a month starts.",
    }),
    labelsField({
      name: "rate_by.values",
      label: "Plans",
      noun: "plan",
      when: (values) => values["rate_by.label"],
      hint: "For example, pro = 100000. Leave empty if the label holds the number. Other requests get the rate above.",
    }),
    textField({
      name: "warn_at",
      label: "Warn at",
      half: true,
      placeholder: "Never",
      hint: "Percentages, such as 80, 100.",
    }),
    textField({
      name: "lockout",
      label: "Lockout",
      half: true,
      placeholder: "None",
      hint: "Durations, such as 15m, 1h.",
    }),
    checkField({ name: "record", label: "Record usage", hint: "Store each key's allowed and denied units." }),
  ];
  const section = disclosure("Plans, usage and lockouts", h("div.fields", fields));
  section.toggleAttribute("open", Boolean(rate_by || anchor || warn_at || lockout || record));
  return section;
}

const advancedFields = () => [
  textField({ name: "prefix", label: "Prefix", half: true, placeholder: "Every prefix" }),
  textField({ name: "ttl", label: "Reservation lifetime", half: true, placeholder: "10m, or 1m for permits" }),
  selectField({ name: "on_unavailable", label: "Without a quorum", half: true, options: FALLBACKS }),
  selectField({
    name: "consistency",
    label: "Consistency",
    half: true,
    options: [
      ["exact", "Exact"],
      ["eventual", "Eventual"],
    ],
  }),
  numberField({ ...UNITS, name: "max_debt", label: "Maximum debt", hint: "Units that a settlement may add." }),
  numberField({ ...UNITS, name: "max_loss", label: "Maximum loss", hint: "Units that a failover may cost a bucket." }),
  selectField({
    name: "scope",
    label: "Regions",
    options: [
      ["global", "All regions share the limit"],
      ["region", "Each region has the full limit"],
    ],
  }),
  checkField({ name: "adaptive", label: "Adaptive", hint: "Lower the limit under load." }),
  checkField({ name: "shared_strict", label: "Decide in Redis", hint: "Share counters with legacy rate limiters." }),
  checkField({ name: "slices", label: "Client slices", hint: "Busy clients and nodes take units ahead." }),
  numberField({
    name: "slices.max_share",
    label: "Largest share",
    half: true,
    placeholder: "0.1",
    when: (values) => values.slices,
  }),
  textField({
    name: "slices.ttl",
    label: "Slice lifetime",
    half: true,
    placeholder: "200ms",
    when: (values) => values.slices,
  }),
];
