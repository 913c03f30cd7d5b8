// The dialogs that change the usage or the credits of a bucket.

import {
  actionDialog,
  api,
  checkField,
  command,
  facts,
  h,
  labelPairs,
  numberField,
  option,
  textField,
  toast,
} from "../../kit.js";
import { DEFAULT_PREFIX, amount, keyText } from "../limits/describe.js";
import { bucketPath } from "./buckets.js";

/** @typedef {import("../limits/describe.js").Key & {name: string, limit: number}} Bucket */
/** @typedef {{algorithm: string, unit?: string, by?: string[], rate_by?: object}} Definition */

/** @param {Bucket} bucket @param {Definition} definition */
export function grant(bucket, { algorithm, unit }) {
  const end = algorithm === "fixed_window" ? "until the current window ends" : "for at most one period";
  actionDialog({
    title: `Grant credits in ${bucket.name}`,
    text: ["This raises the quota of ", ownerOf(bucket), ` ${end}.`],
    fields: [
      amountField({ name: "units", label: "Credits" }, Infinity, unit),
      textField({
        name: "id",
        label: "ID",
        required: true,
        hint: "Such as an invoice number. Each ID counts only once.",
      }),
    ],
    submit: "Grant credits",
    command: ({ units, id }) => commandOf("grant", bucket, unitsOf(units, unit), option("--id", id)),
    run: ({ units, id }) =>
      api.post(bucketPath(bucket, bucket.name).replace("?", "/credits?"), { units: unitsOf(units, unit), id }),
    after: ({ granted }) =>
      granted ? toast("Credits granted") : toast("This ID has already granted its credits", "info"),
  });
}

/** @param {Bucket} bucket */
export function reset(bucket) {
  actionDialog({
    title: `Reset this bucket of ${bucket.name}?`,
    text: ["This erases the usage of ", ownerOf(bucket), ". The full allowance becomes available immediately."],
    submit: "Reset bucket",
    danger: true,
    command: () => commandOf("reset", bucket),
    run: () => api.delete(bucketPath(bucket, bucket.name)),
    done: "Bucket reset",
  });
}

/** @param {Bucket} bucket @param {Definition} definition */
export function setUsage(bucket, { unit, rate_by }) {
  actionDialog({
    title: `Set the usage in ${bucket.name}`,
    text: ["This replaces the usage of ", ownerOf(bucket), ". Open reservations can then no longer be refunded."],
    fields: [amountField({ name: "used", label: "New usage" }, rate_by ? Infinity : bucket.limit, unit)],
    submit: "Set usage",
    command: ({ used }) => commandOf("set", bucket, unitsOf(used, unit)),
    run: ({ used }) => api.patch(bucketPath(bucket, bucket.name), { used: unitsOf(used, unit) }),
    done: "Usage set",
  });
}

/** @param {Bucket} bucket @param {Definition} definition */
export function adjust(bucket, { unit, rate_by }) {
  actionDialog({
    title: `Adjust the usage in ${bucket.name}`,
    text: ["This adds to the usage of ", ownerOf(bucket), ". A negative amount frees units."],
    fields: [amountField({ name: "adjust", label: "Amount" }, rate_by ? Infinity : bucket.limit, unit)],
    submit: "Adjust usage",
    command: (values) => commandOf("adjust", bucket, unitsOf(values.adjust, unit)),
    run: (values) => api.patch(bucketPath(bucket, bucket.name), { adjust: unitsOf(values.adjust, unit) }),
    done: "Usage adjusted",
  });
}

/** @param {Bucket} bucket @param {Definition} definition */
export function reconcile(bucket, { unit, by = [] }) {
  // Every label is required, and an empty value selects the calls without it.
  const absent = Object.fromEntries(by.map((entry) => [entry.split("/")[0], ""]));
  const named = { ...bucket, labels: { ...absent, ...bucket.labels } };
  actionDialog({
    title: `Reconcile ${bucket.name} with the spend report?`,
    text: ["This corrects the usage of ", ownerOf(bucket), " to the recorded spend plus the calls in flight."],
    fields: [
      checkField({
        name: "free_lost",
        label: "Free the calls that were lost in a crash",
        hint: "The provider may still bill them.",
      }),
    ],
    submit: "Reconcile",
    command: ({ free_lost }) => commandOf("reconcile", named, undefined, free_lost ? ["--free-lost"] : undefined),
    run: ({ free_lost }) =>
      api.post(bucketPath(named, bucket.name).replace("?", "/reconcile?"), { free_lost: Boolean(free_lost) }),
    result: (found) =>
      facts([
        ["Usage before", amount(found.used, unit)],
        [found.is_exact ? "Spend" : "Spend, at most", amount(found.ledger, unit)],
        ["In flight", amount(found.in_flight, unit)],
        found.lost > 0 && ["Lost calls, still charged", amount(found.lost, unit)],
        found.charged ? ["Charged", amount(found.charged, unit)] : ["Freed", amount(found.freed, unit)],
      ]),
  });
}

/** @param {Bucket} bucket */
const ownerOf = (bucket) =>
  Object.keys(bucket.labels).length ? h("bdi", keyText(bucket)) : "all callers that share this bucket";

/** Costs are entered in dollars. @param {{name: string, label: string}} names @param {number} limit @param {string} [unit] */
function amountField(names, limit, unit = "requests") {
  const isCost = unit === "cost_micros";
  const max = isCost ? Number(limit) / 1e6 : limit;
  const min = names.name === "adjust" ? -max : 0;
  return numberField({ ...names, required: true, min, max, integer: !isCost, suffix: isCost ? "USD" : unit });
}

/** @param {number} [value] @param {string} [unit] */
function unitsOf(value, unit) {
  if (value === undefined) throw new Error("Enter an amount.");
  return unit === "cost_micros" ? Math.round(Number(value) * 1e6) : value;
}

/** @param {string} verb @param {Bucket} bucket @param {number} [units] @param {string[]} [more] */
function commandOf(verb, { name, prefix, labels }, units, more) {
  const options = [
    prefix !== DEFAULT_PREFIX && option("--prefix", prefix),
    option("--label", labelPairs(labels)),
    more,
  ];
  const operands = [name, units?.toString()];
  return command("buckets", verb, name.startsWith("-") ? [options, "--", operands] : [operands, options]);
}
