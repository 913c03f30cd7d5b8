// The actions on a batch.

import {
  actionDialog,
  api,
  button,
  command,
  fmt,
  href,
  navigate,
  numberField,
  option,
  query,
  route,
  userText,
} from "../../kit.js";
import { batchName, cost, isActive, isStopped } from "./status.js";

/** @param {{queue?: string, label?: string, kind?: "primary", disabled?: string}} options */
export function uploadButton({ queue, label = "New batch", ...options }) {
  const onclick = async () => (await import("./upload.js")).upload(queue);
  return button(label, { icon: "upload", scope: "jobs", onclick, ...options });
}

/**
 * Returns the actions that apply to a batch in its current state.
 * @param {any} batch
 */
export function batchActions(batch) {
  const expired = batch.results_expired ? "The messages and results have expired." : "";
  const closed = isStopped(batch) || batch.status === "cancelling" ? "Resume the batch first." : "";
  const download = async () => (await import("./download.js")).downloadResults(batch);
  return [
    { label: "Download results", disabled: expired, run: download },
    batch.failed > 0 && { label: "Retry failed", disabled: expired || closed, run: () => retry(batch) },
    isStopped(batch) && { label: "Resume batch", disabled: expired, run: () => resume(batch) },
    batch.status === "in_progress" && { label: "Cancel batch", danger: true, run: () => cancel(batch) },
    !isActive(batch) && { label: "Delete batch", danger: true, run: () => remove(batch) },
  ].filter((action) => action !== false);
}

/** @param {string} hint */
export const maxCostField = (hint) =>
  numberField({
    name: "max_cost",
    label: "Maximum cost",
    suffix: "USD",
    min: 0.000001,
    max: 1e9,
    half: true,
    hint,
    errors: ["max_cost_micros"],
  });

/** @param {string} hint */
export const expiryField = (hint) =>
  numberField({
    name: "hours",
    label: "Expire after",
    suffix: "hours",
    min: 1,
    max: 720,
    integer: true,
    half: true,
    hint,
    errors: ["expires_in"],
  });

/** @param {any} values The values of `maxCostField` and `expiryField`. */
export const stopSettings = ({ max_cost, hours }) => ({
  max_cost_micros: max_cost && Math.round(Number(max_cost) * 1e6),
  expires_in: hours && Number(hours) * 3600,
});

/** @param {any} values The values of `maxCostField` and `expiryField`. */
export const stopOptions = ({ max_cost, hours }) => [
  ...option("--max-cost", max_cost),
  ...option("--expires-in", hours && `${hours}h`),
];

/** @param {any} batch */
function retry(batch) {
  actionDialog({
    title: `Retry ${fmt.count(batch.failed, "failed message")}`,
    text: "Each gets a new set of attempts. Messages that succeeded do not run again.",
    submit: "Retry",
    command: () => command("batches", "retry", batch.id),
    run: () => api.post(route`/v1/batches/${batch.id}/retry_failed`),
    done: "Failed messages requeued",
  });
}

/** @param {any} batch */
function resume(batch) {
  const maximum = batch.max_cost_micros ? `Currently ${cost(batch.max_cost_micros)}. ` : "";
  actionDialog({
    title: "Resume batch",
    text: "The remaining messages run. Messages that succeeded or failed do not run again.",
    fields: [
      maxCostField(`${maximum}Includes the ${cost(batch.cost_micros)} already spent.`),
      expiryField("Leave empty to keep the batch's setting."),
    ],
    submit: "Resume",
    command: (values) => command("batches", "resume", batch.id, stopOptions(values)),
    run: (values) => api.post(route`/v1/batches/${batch.id}/resume`, stopSettings(values)),
    done: "Batch resumed",
  });
}

/** @param {any} batch */
function cancel(batch) {
  actionDialog({
    title: "Cancel this batch?",
    text: "Waiting messages do not run, and calls in flight may finish. You keep the results, and can resume later.",
    fields: [userText(batchName(batch))],
    submit: "Cancel batch",
    danger: true,
    command: () => command("batches", "cancel", batch.id),
    run: () => api.post(route`/v1/batches/${batch.id}/cancel`),
    done: "Batch cancelled",
  });
}

/** @param {any} batch */
function remove(batch) {
  actionDialog({
    title: "Delete this batch?",
    text: `This permanently deletes ${fmt.count(batch.request_count, "message")} and the results.`,
    fields: [userText(batchName(batch))],
    submit: "Delete batch",
    danger: true,
    command: () => command("batches", "delete", batch.id),
    run: () => api.delete(route`/v1/batches/${batch.id}`),
    done: "Batch deleted",
    after: () => query.get("id") === batch.id && navigate(href("batches")),
  });
}
