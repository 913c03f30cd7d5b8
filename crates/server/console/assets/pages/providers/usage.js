// Loads the providers with their limits, circuit breakers and calls, for the whole cluster.
import { api } from "../../kit.js";
import { sum } from "../spend/amounts.js";
import { readBuckets } from "../spend/buckets.js";

/**
 * @typedef {object} Usage
 * @property {any} provider
 * @property {any[]} models Call statistics.
 * @property {any[]} lanes The circuit breakers of its models.
 * @property {string[]} accountProblems The causes of its firing `provider_account` alerts.
 * @property {{kind: string, capacity: number, used: number}[]} limits
 */

/** @typedef {{at: number, nodes: string, models: any[]}} Sample */

export const KINDS = new Map([
  ["openai", "OpenAI"],
  ["anthropic", "Anthropic"],
  ["gemini", "Gemini"],
  ["azure_openai", "Azure OpenAI"],
  ["deepseek", "DeepSeek"],
  ["openai_compatible", "OpenAI-compatible"],
]);

export const LIMITS = new Map([
  ["rpm", "Requests per minute"],
  ["tpm", "Tokens per minute"],
  ["itpm", "Input tokens per minute"],
  ["otpm", "Output tokens per minute"],
  ["concurrency", "Concurrent calls"],
]);

const MINUTE_MS = 60_000;

/** Statistics are cached for a second, which would distort the pace over a shorter time. */
const SHORTEST_SAMPLE_MS = 15_000;

/** @param {any} model */
export const errorCount = (model) => sum(Object.values(model.errors), Number);

/** @param {any} model */
export const cachedCount = ({ sources }) => Number(sources.cache ?? 0) + Number(sources.stale_cache ?? 0);

/** Returns a loader that remembers the last minute of statistics, to derive each provider's pace. */
export function usageLoader() {
  /** @type {Sample[]} */
  let samples = [];
  return async () => {
    const [{ providers }, stats, { lanes }, { firing }] = await Promise.all([
      api.get("/v1/providers"),
      api.get("/v1/llm/stats", { scope: "cluster" }),
      api.get("/v1/lanes"),
      api.get("/v1/alerts"),
    ]);
    /** @type {number[]} */
    const missing = (stats.missing ?? []).map((/** @type {any} */ { node }) => node);

    // Totals over different sets of nodes are not comparable.
    /** @type {Sample} */
    const latest = { at: performance.now(), nodes: missing.join(), models: stats.models };
    samples = [...samples.filter(({ at, nodes }) => at > latest.at - MINUTE_MS && nodes === latest.nodes), latest];

    /** @type {Usage[]} */
    const usages = [];
    for (const provider of providers) {
      usages.push({
        provider,
        models: modelsOf(latest, provider.id),
        lanes: lanes.filter((/** @type {any} */ lane) => lane.name.startsWith(`llm:${provider.id}/`)),
        accountProblems: accountProblems(firing, provider.id),
        limits: await readLimits(
          provider,
          pace(samples[0], latest, provider.id) ?? (await estimatePace(latest, provider.id)),
        ),
      });
    }
    return { usages, models: latest.models, missing };
  };
}

/**
 * @param {Sample} sample
 * @param {string} id
 */
const modelsOf = ({ models }, id) => models.filter((model) => model.provider === id);

/**
 * @param {any[]} alerts
 * @param {string} id
 */
function accountProblems(alerts, id) {
  const own = alerts.filter(({ metric, labels }) => metric === "provider_account" && labels.provider === id);
  return [...new Set(own.map(({ labels }) => labels.cause))];
}

/**
 * Returns a provider's requests and tokens per minute, by kind of limit.
 * @param {Sample} first
 * @param {Sample} last
 * @param {string} id
 * @returns {Record<string, number> | null} Null if the samples are too close together.
 */
function pace(first, last, id) {
  const elapsed = last.at - first.at;
  if (elapsed < SHORTEST_SAMPLE_MS) return null;
  const rate = (/** @type {(model: any) => number} */ value) =>
    Math.round(((sum(modelsOf(last, id), value) - sum(modelsOf(first, id), value)) * MINUTE_MS) / elapsed);
  return { rpm: rate((model) => model.sources.provider), tpm: rate((model) => model.tokens) };
}

/**
 * Estimates the pace from the last minute's recorded decisions and the average size of a call.
 * @param {Sample} sample
 * @param {string} id
 */
async function estimatePace(sample, id) {
  const { limits } = await api.get("/v1/activity", { names: `provider/${id}/rpm,provider/${id}/tpm` });
  const [rpm, models] = [Number(limits[0]?.total.allowed ?? 0), modelsOf(sample, id)];
  const size = sum(models, (model) => model.tokens) / (sum(models, (model) => model.sources.provider) || 1);
  return { rpm, tpm: Math.round(rpm * size) };
}

/**
 * A bucket stays nearly full at any pace below its rate, so the greater of the two counts as used.
 * @param {any} provider
 * @param {Record<string, number>} perMinute
 */
async function readLimits({ id, limits }, perMinute) {
  const kinds = [...LIMITS.keys()].filter((kind) => limits[kind]).concat(limits.limit ? ["window"] : []);
  const buckets = await readBuckets(kinds.map((kind) => ({ name: `provider/${id}/${kind}` })));
  return kinds.flatMap((kind, index) => {
    if (!buckets[index]) return [];
    const capacity = Number(buckets[index].limit);
    const used = Math.max(capacity - Number(buckets[index].remaining), perMinute[kind] ?? 0);
    return { kind, capacity, used: Math.min(used, capacity) };
  });
}
