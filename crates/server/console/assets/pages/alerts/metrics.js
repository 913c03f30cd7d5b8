// Plain-language descriptions of alert metrics and severities.

import { badge, fmt } from "../../kit.js";

/** The title and unit of each metric. One without a unit is a condition that is 0 or 1. @type {Record<string, string[]>} */
const METRICS = {
  error_rate: ["Failed requests", "%"],
  queue_full: ["Queue utilization", "%"],
  circuit_trips: ["Breaker trips", "/min"],
  response_time: ["p99 latency", " ms"],
  batch_failures: ["Failed batch items", "%"],
  redis_latency: ["Redis latency", " ms"],
  redis_unavailable: ["Redis outage", " s"],
  breaches: ["Denials by a limit", "/min"],
  key_denials: ["Denials of a key", "/min"],
  usage_spike: ["Deviation from the usual traffic", ""],
  degraded: ["Time without a quorum", " s/min"],
  leaderless: ["Time without a shard leader", " s"],
  disk_failed: ["Disk writes fail"],
  disk_full: ["Disk usage", "%"],
  node_down: ["A node is down"],
  provider_slow: ["A model is much slower than usual"],
  queue_stuck: ["Time without progress in a queue", " s"],
  dead_letters: ["Dead letters", "/min"],
  workers_away: ["A queue has messages but no workers"],
  no_room: ["A node has no capacity for new buckets"],
  budget_used: ["Budget spent", "%"],
  queue_paused: ["A provider account problem paused a queue"],
  proxy_rejected: ["Unauthorized gateway requests", "/min"],
  backup_age: ["Time since the last full backup", " h"],
  command_rejected: ["Rejected Redis commands", "/min"],
  provider_account: ["A provider's key or account fails calls"],
  budget_exhausted: ["A budget denies calls"],
};

/** The title and the remedy of each cause of `provider_account`. @type {Record<string, string[]>} */
const ACCOUNT_PROBLEMS = {
  key_rejected: ["API key rejected", "Edit the provider and enter a valid API key."],
  no_credit: ["No credit", "Add credit to your account at the provider."],
  spend_limit: ["Spend limit reached", "Raise the limit at the provider, or wait until it resets."],
  account_disabled: ["Account disabled", "Check the status of your account at the provider."],
  key_unreadable: ["API key unreadable", "Give all nodes the same master key, or enter the API key again."],
  redirected: ["URL redirects", "Edit the provider and set its base URL to the target of the redirect."],
};

/** @param {string} cause */
export const accountProblem = (cause) => ACCOUNT_PROBLEMS[cause] ?? [fmt.words(cause), ""];

const BREAKER_OPEN = "A circuit breaker is open";

const describe = (/** @type {string} */ metric) => METRICS[metric] ?? [fmt.words(metric), ""];

/** @param {{rule: string, metric: string, value: number, labels: Record<string, string>}} alert */
export function reading({ rule, metric, value, labels }) {
  if (rule === "circuit_open") return BREAKER_OPEN;
  if (metric === "provider_account") return `A provider fails calls: ${accountProblem(labels.cause)[0]}`;
  if (metric === "mode") return `The mode is ${value > 1 ? "emergency" : "reduced"}`;
  const [title, unit] = describe(metric);
  return unit === undefined ? title : `${title} reached ${fmt.number(value)}${unit}`;
}

/** @param {any} rule */
export function firesWhen({ rule, metric, fire, for_ms }) {
  if (rule === "circuit_open") return BREAKER_OPEN + lasting(for_ms);
  if (metric === "mode") return `The mode is ${fire < 1 ? "reduced or emergency" : "emergency"}${lasting(for_ms)}`;
  const [title, unit] = describe(metric);
  return (unit === undefined ? title : `${title} above ${fmt.number(fire)}${unit}`) + lasting(for_ms);
}

/** @param {{rule: string, metric: string, clear: number, keep_firing_for_ms: number}} rule */
export function resolvesWhen({ rule, metric, clear, keep_firing_for_ms }) {
  const [, unit] = describe(metric);
  const isCondition = unit === undefined || metric === "mode" || rule === "circuit_open";
  return (
    (isCondition ? "The condition has ended" : `At most ${fmt.number(clear)}${unit}`) + lasting(keep_firing_for_ms)
  );
}

const lasting = (/** @type {number} */ ms) => (ms ? ` for ${fmt.duration(ms)}` : "");

/** Most severe first. @type {Record<string, import("../../kit.js").Tone>} */
const SEVERITIES = { critical: "bad", error: "bad", warning: "warn", info: "info" };

/** @param {any} alert */
export const severityBadge = ({ severity }) => badge(fmt.words(severity), SEVERITIES[severity]);

/** @param {any} alert */
export const severityRank = ({ severity }) => Object.keys(SEVERITIES).indexOf(severity);
