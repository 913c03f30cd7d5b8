// Describes batches and queues in plain words.

import { badge, fmt, withCode } from "../../kit.js";

/** @param {any} batch */
export const isActive = (batch) => ["in_progress", "finalizing", "cancelling"].includes(batch.status);

/** @param {any} batch */
export const isStopped = (batch) => ["cancelled", "expired"].includes(batch.status);

/**
 * Returns the name in a batch's metadata, or else a short form of its ID.
 * @param {any} batch
 * @returns {string}
 */
export function batchName({ id, metadata }) {
  const name = [metadata.name, metadata.description].find((text) => typeof text === "string" && text.trim());
  return name ?? `Batch ${id.slice(-8)}`;
}

/**
 * @param {any} batch
 * @returns {[string, import("../../kit.js").Tone]}
 */
export function batchStatus({ status, outcome, waiting_reason, stop_reason }) {
  if (status === "in_progress") return waiting_reason ? ["Waiting", "warn"] : ["Running", "info"];
  if (status === "failed" || (status === "completed" && outcome === "failed")) return ["Failed", "bad"];
  if (status === "completed") return outcome === "partial" ? ["Partly failed", "warn"] : ["Completed", "good"];
  if (status === "cancelled" && stop_reason) return ["Stopped", "warn"];
  return [fmt.words(status), status === "expired" ? "warn" : "neutral"];
}

/**
 * Returns the finished fraction. Cancelled and expired messages did not run, so they are not progress.
 * @param {any} batch
 */
export const progressOf = (batch) => (batch.succeeded + batch.failed) / (batch.request_count || 1);

/** @param {any} queue */
export const queueBadge = ({ state, pause_reason }) =>
  badge(fmt.words(state), state === "running" ? "good" : pause_reason ? "bad" : "warn");

/** @param {{per_node?: number, total?: number}} workers */
export const workerCount = ({ per_node, total }) =>
  total === undefined ? `${per_node} per node` : `${total} in total`;

/** @param {number | bigint} micros */
export const cost = (micros) => fmt.usd(Number(micros) / 1e6);

/** @param {string} text A clause from the API. */
export const sentence = (text) => withCode(text.charAt(0).toUpperCase() + text.slice(1));
