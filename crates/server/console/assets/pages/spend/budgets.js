// Finds the budgets that the session may see: those of keys, and those that are defined as plain limits.
import { api, can, session } from "../../kit.js";
import { isRegional, regionsOf } from "../limits/regions.js";
import { MONEY, isBudget } from "./amounts.js";
import { readBuckets } from "./buckets.js";
import { withoutLifted } from "./lifted.js";
import { PACE_DAYS, runsOutAt } from "./forecast.js";

/**
 * @typedef {object} Budget
 * @property {string} name Name of its limit.
 * @property {string} [team]
 * @property {string} [key]
 * @property {string} [prefix] Set if its limit is used under several prefixes.
 * @property {string} [region] Set if each region has this budget.
 * @property {string[]} each Labels whose values each have this budget, such as `user`.
 * @property {string} unit
 * @property {string | null} per
 * @property {number} limit
 * @property {number | null} spent Null if no single bucket was read.
 * @property {number} [reserved] What running calls hold beyond `spent`.
 * @property {number} [resetsAt]
 * @property {number} [createdAt] Creation time of its oldest key.
 * @property {number} [runsOutAt]
 * @property {boolean} [rolling] Whether it refills gradually instead of resetting.
 * @property {{rate: number, burst: number}} [pace] The parameters of a token bucket, whose `limit` is its burst.
 * @property {boolean} [partial] Whether only some calls of its key or team count toward it.
 * @property {Record<string, string>} [params] The query that selects its bucket.
 */

/** Further budgets are listed without their usage. */
const MAX_BUCKET_READS = 100;

/** The largest page of a limit search. */
const MAX_LIMITS = 1000;

export async function loadBudgets() {
  const [days, owners, ofKeys, { limits, truncated }] = await Promise.all([
    recentSpend("team,key,day", `${PACE_DAYS}d`),
    recentSpend("team,key,prefix", "31d"),
    budgetsOfKeys(),
    findLimits(),
  ]);
  // Each key of a team lists the team's budgets. The entry of the oldest key is kept.
  ofKeys.sort((a, b) => (b.createdAt ?? 0) - (a.createdAt ?? 0));
  const known = new Map(ofKeys.map((budget) => [budget.name, budget]));
  const regions = await regionsOf(limits);
  for (const limit of limits) if (limit.shadow || (isRegional(limit) && regions.length)) known.delete(limit.name);
  const others = limits
    .filter(({ name, shadow }) => !shadow && !known.has(name))
    .flatMap((limit) => byRegion(fromDefinition(limit, owners), isRegional(limit) ? regions : []))
    .flatMap((budget) => byPrefix(budget, owners));
  const budgets = await withoutLifted([...known.values(), ...others], limits, owners);
  const readable = budgets.filter(({ name, each }) => !known.has(name) && !each.length);
  await addUsage(readable.slice(0, MAX_BUCKET_READS));

  for (const budget of budgets.filter(({ spent, rolling }) => spent && !rolling)) {
    const own = days.filter((row) => (budget.key ? row.key === budget.key : row.team === budget.team));
    budget.team ??= own[0]?.team;
    budget.runsOutAt = runsOutAt(budget, budget.partial ? [] : own, Date.now());
  }
  return { budgets, truncated: truncated || readable.length > MAX_BUCKET_READS };
}

/**
 * Budgets work without the ledger. Their forecast then uses the average of the current period.
 * @param {string} by
 * @param {string} since
 * @returns {Promise<any[]>}
 */
const recentSpend = (by, since) =>
  api.get("/v1/spend", { by, since }).then(
    ({ rows }) => rows,
    (error) => ([403, 409].includes(error.status) ? [] : Promise.reject(error)),
  );

/** @returns {Promise<Budget[]>} */
async function budgetsOfKeys() {
  if (can("admin")) return (await api.get("/v1/keys")).keys.flatMap(fromKey);
  if (!session.signed_in || !can(["llm", "jobs"]) || (can("read") && !session.bound)) return [];
  const own = await api.get("/v1/budget");
  return fromKey({ ...own, name: own.key });
}

/**
 * @param {{name: string, team: string, created_ms?: number, limits: any[]}} key
 * @returns {Budget[]}
 */
const fromKey = (key) =>
  key.limits.filter(isBudget).map((limit) => ({
    name: limit.name,
    ...(limit.scope !== "shared" && { team: key.team }),
    ...(limit.scope === "key" && { key: key.name }),
    createdAt: key.created_ms,
    each: limit.by,
    unit: limit.unit,
    per: limit.per,
    limit: Number(limit.limit),
    spent: limit.spent === null ? null : Number(limit.spent),
    reserved: Number(limit.reserved),
    resetsAt: Date.parse(limit.resets_at) || undefined,
    partial: Object.keys(limit.only).length > 0,
  }));

async function findLimits() {
  const searches = can("read") ? [MONEY, "tokens"] : [];
  const pages = await Promise.all(searches.map((search) => api.get("/v1/limit_search", { search, count: MAX_LIMITS })));
  const found = pages.flatMap((page) => page.limits).filter(isBudget);
  return {
    limits: [...new Map(found.map((limit) => [limit.name, limit])).values()],
    truncated: pages.some((page) => page.total > MAX_LIMITS),
  };
}

/**
 * A limit with a bucket for each team or key becomes one budget for each that has recent spend.
 * @param {any} limit
 * @param {any[]} owners
 * @returns {Budget[]}
 */
function fromDefinition(limit, owners) {
  const { endpoint = "llm/*", team, token, ...conditions } = limit.match ?? {};
  const hasAllCalls = [endpoint].flat().every((pattern) => /^\/*llm\/\*$/.test(pattern));
  const rate = Number(limit.rate ?? limit.requests_per_minute ?? limit.burst_limit);
  /** @type {Budget} */
  const budget = {
    name: limit.name,
    team: exact(team),
    key: exact(token),
    each: limit.by ?? [],
    unit: limit.unit,
    per: limit.per ?? (limit.requests_per_minute ? "1m" : null),
    limit: rate,
    spent: null,
    rolling: limit.algorithm !== "fixed_window",
    pace: limit.algorithm === "token_bucket" && rate ? { rate, burst: Number(limit.burst_limit) } : undefined,
    partial: !hasAllCalls || Object.keys(conditions).length > 0 || Boolean(limit.except),
    params: limit.prefix ? { prefix: limit.prefix } : {},
  };
  const label = budget.each.join();
  if ((label !== "team" && label !== "token") || team || token) return [budget];

  const owner = label === "team" ? "team" : "key";
  const values = [...new Set(owners.map((row) => row[owner]))].filter(Boolean);
  const split = values.map((value) => ({
    ...budget,
    [owner]: value,
    each: [],
    params: { ...budget.params, [label]: value },
  }));
  return split.length ? split : [budget];
}

/**
 * A limit without a prefix has a bucket under each prefix.
 * @param {Budget} budget
 * @param {any[]} owners
 * @returns {Budget[]}
 */
function byPrefix(budget, owners) {
  const own = owners.filter(({ team, key }) => (budget.team ?? team) === team && (budget.key ?? key) === key);
  const prefixes = [...new Set(own.map((row) => row.prefix))];
  if (budget.params?.prefix || budget.each.length || !prefixes.length) return [budget];
  return prefixes.map((prefix) => ({
    ...budget,
    ...(prefixes.length > 1 && { prefix, partial: true }),
    params: { ...budget.params, prefix },
  }));
}

/**
 * The ledger does not record regions, so a region's budget is partial.
 * @param {Budget[]} budgets
 * @param {string[]} regions
 * @returns {Budget[]}
 */
function byRegion(budgets, regions) {
  if (!regions.length) return budgets;
  return budgets.flatMap((budget) =>
    regions.map((region) => ({ ...budget, region, partial: true, params: { ...budget.params, region } })),
  );
}

/** @param {unknown} pattern */
const exact = (pattern) => (typeof pattern === "string" && !pattern.includes("*") ? pattern : undefined);

/** @param {Budget[]} budgets */
async function addUsage(budgets) {
  const buckets = await readBuckets(budgets);
  budgets.forEach((budget, index) => {
    const bucket = buckets[index];
    if (!bucket) return;
    budget.region = bucket.labels.region;
    budget.limit &&= Number(bucket.limit);
    budget.reserved = Number(bucket.reserved ?? 0);
    budget.spent = Number(bucket.used) - budget.reserved;
    if (budget.spent) budget.resetsAt = Date.now() + Number(bucket.reset_after_ms);
  });
}
