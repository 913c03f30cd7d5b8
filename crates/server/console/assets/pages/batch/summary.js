// The figures and details of a batch.

import { facts, fmt, h, labelChips, notice, segments, stats, toJson } from "../../kit.js";
import { queueLink } from "../batches/list.js";
import { formatRate } from "../batches/pace.js";
import { cost, isActive, progressOf, sentence } from "../batches/status.js";

/** @param {any} batch */
export function notices(batch) {
  return [
    batch.stop_reason && notice("warn", "The batch stopped", sentence(batch.stop_reason)),
    batch.waiting_reason && notice("warn", "Messages are waiting", sentence(batch.waiting_reason)),
    batch.webhook?.status === "failed" && notice("bad", "The webhook was not delivered", batch.webhook.last_error),
  ];
}

/**
 * @param {any} batch
 * @param {{rate: number | null, leftMs: number | null}} pace
 */
export function figures(batch, { rate, leftMs }) {
  const done = batch.succeeded + batch.failed;
  const tookMs = Date.parse(batch.ended_at) - Date.parse(batch.created_at);
  const unknown = rate === null ? "Measuring…" : "No recent progress";
  const timing = isActive(batch)
    ? [
        { label: "Rate", value: formatRate(rate), hint: "Messages finished" },
        { label: "Time left", value: fmt.duration(leftMs), hint: leftMs === null ? unknown : "At the current rate" },
      ]
    : [
        { label: "Rate", value: formatRate(tookMs > 0 ? (done * 1000) / tookMs : null), hint: "On average" },
        {
          label: "Duration",
          value: tookMs === 0 ? "< 1 s" : fmt.duration(tookMs),
          hint: `Ended ${fmt.relative(batch.ended_at)}`,
        },
      ];
  return stats([
    // Rounding down reserves 100% for a batch with nothing left.
    {
      label: "Progress",
      value: `${Math.floor((done * 100) / (batch.request_count || 1))}%`,
      hint: `${fmt.number(done)} of ${fmt.count(batch.request_count, "message")}`,
    },
    ...timing,
    { label: "Cost", value: cost(batch.cost_micros), hint: costHint(batch) },
  ]);
}

/** @param {any} batch */
function costHint(batch) {
  if (Number(batch.estimated_cost_micros)) return `${cost(batch.estimated_cost_micros)} of it is estimated`;
  if (batch.max_cost_micros) return `Maximum ${cost(batch.max_cost_micros)}`;
  if (!batch.cost_micros || !batch.succeeded) return "No priced usage";
  if (isActive(batch)) return `About ${cost(Number(batch.cost_micros) / progressOf(batch))} when finished`;
  return `${cost(Number(batch.cost_micros) / batch.succeeded)} per result`;
}

/** @param {any} batch */
export function outcomes(batch) {
  /** @type {{label: string, value: number, tone: import("../../kit.js").Tone}[]} */
  const parts = [
    { label: "Succeeded", value: batch.succeeded - batch.truncated - batch.refused, tone: "good" },
    { label: "Truncated", value: batch.truncated, tone: "warn" },
    { label: "Refused", value: batch.refused, tone: "warn" },
    { label: "Failed", value: batch.failed, tone: "bad" },
    { label: "Expired", value: batch.expired, tone: "neutral" },
    { label: "Cancelled", value: batch.cancelled, tone: "neutral" },
    { label: "Remaining", value: batch.request_count - batch.response_count, tone: "neutral" },
  ];
  return segments(parts.filter(({ value }) => value > 0));
}

/** @param {any} batch */
export function details(batch) {
  const { webhook } = batch;
  const providers = Object.entries(batch.providers)
    .filter(([id, count]) => id && count)
    .map(([id, count]) => `${id} (${fmt.number(count)})`);
  const metadata = Object.entries(batch.metadata)
    .filter(([key]) => key !== "name")
    .map(([key, value]) => [key, typeof value === "string" ? value : toJson(value)]);
  return facts([
    ["Queue", queueLink(batch.queue)],
    ["Submitted", fmt.dateTime(batch.created_at)],
    isActive(batch) && batch.expires_at !== null && ["Expires", fmt.dateTime(batch.expires_at)],
    batch.results_expire_at !== null && ["Results kept until", fmt.dateTime(batch.results_expire_at)],
    ["Tokens", `${fmt.number(batch.input_tokens)} in, ${fmt.number(batch.output_tokens)} out`],
    batch.tool_calls > 0 && ["Tool calls", fmt.count(batch.tool_calls, "response")],
    providers.length > 0 && ["Providers", providers.join(", ")],
    webhook !== null && [
      "Webhook",
      [`${fmt.words(webhook.status)} · ${webhook.url}`, h("div.sub", webhook.last_error)],
    ],
    metadata.length > 0 && ["Metadata", labelChips(Object.fromEntries(metadata))],
    ["ID", h("span.mono", batch.id)],
  ]);
}
