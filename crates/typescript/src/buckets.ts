/** The inline limits that represent one key of a library's store. */

import type { Decision, LimitDocument } from "./api.js";
import { UsageError } from "./errors.js";

/** More hits than a window can receive, and exact in a `number`. */
export const MAX_HITS = 1e12;
/** The denied hits that every key counts. It is small, because a failover can add a tenth of a capacity to a count. */
const MIN_EXCESS = 100;
/** Fifty years, which stand for the libraries' "forever". */
export const MAX_DURATION_MS = 50 * 365 * 86_400_000;
/** A failover can cost a token bucket 2 s and a tenth of its burst. This slack keeps that from blocking a key. */
const BLOCK_SLACK_MS = 10_000;
/** Covers the time between reserving a block and settling it. */
export const BLOCK_LOCK_MS = 5_000;

export interface Quota {
  limit: number;
  windowMs: number;
  /** Whether windows are aligned to the Unix epoch, instead of sliding. */
  isFixed?: boolean;
  /** The most denied hits that an option of the library distinguishes. */
  maxExcess?: number;
  /** Whether a key stays above its limit, and keeps its denied hits, until a whole window passes without a hit. */
  keepsExceeding?: boolean;
  /** Whether counts report the key's mark. */
  readsMark?: boolean;
}

/** A limit with a unit of its own. A cost of 0 checks it without a charge. */
export type Bucket = LimitDocument & { unit: string };

export interface Buckets {
  /** Admits hits up to the limit. */
  hits: Bucket;
  /** Counts denied hits, which the libraries include in their totals. It denies nothing. */
  excess: Bucket;
  /** Is in use for one window after its last charge, which is `unbounded`. It denies nothing. */
  mark: Bucket;
  /** Denies hits while it is in debt. A unit is a millisecond. */
  block: Bucket;
}

export function bucketsOf(quota: Quota): Buckets {
  const limit = Number(quota.limit);
  const windowMs = Number(quota.windowMs);
  if (Number.isNaN(limit)) throw new UsageError(`the limit must be a number, not ${String(quota.limit)}`);
  if (!(windowMs > 0 && windowMs <= MAX_DURATION_MS)) {
    throw new UsageError(`the window must last between 1 ms and 50 years, not ${String(quota.windowMs)} ms`);
  }

  const algorithm = quota.isFixed ? "fixed_window" : "sliding_window";
  const rate = (hits: number) => Math.min(Math.max(Math.floor(hits), 0), MAX_HITS);
  const per = `${Math.ceil(windowMs)}ms`;
  const maxExcess = rate(Math.max(quota.maxExcess || 0, MIN_EXCESS));
  // A key that keeps exceeding has a hit in every window, so it reaches `maxExcess` within that many.
  const excessMs = Math.min(Math.ceil(windowMs) * (quota.keepsExceeding ? maxExcess : 1), MAX_DURATION_MS);
  return {
    hits: bucket("hits", { algorithm, per, rate: rate(limit) }),
    excess: bucket("excess", { algorithm, per: `${excessMs}ms`, rate: maxExcess, shadow: true }),
    mark: bucket("mark", { algorithm, per, rate: 1, shadow: true }),
    block: bucket("block", { rate: 1000, per: "1s", burst_limit: BLOCK_SLACK_MS, max_debt: 2 * MAX_DURATION_MS }),
  };
}

/** Admits one of the processes that block a key at the same time, because their debts would add up. */
export const BLOCK_LOCK = bucket("lock", { algorithm: "sliding_window", rate: 1, per: `${BLOCK_LOCK_MS}ms` });

/** Returns the state of `bucket` after a decision. A bucket that it does not report has neither usage nor capacity. */
export function stateOf(decision: Decision, { unit }: Bucket) {
  const answer = decision.limits.find((limit) => limit.unit === unit && !limit.undecided);
  const { allowed = true, limit = 0, remaining = 0, reset_after_ms = 0, retry_after_ms = 0 } = answer ?? {};
  return { allowed, remaining, used: limit - remaining, resetAfterMs: reset_after_ms, retryAfterMs: retry_after_ms };
}

/**
 * A `layer.` unit keeps the request from matching configured limits. With `on_unavailable: deny`, a node without a
 * quorum leaves the choice to the store's `fallback`.
 */
function bucket(name: string, limit: LimitDocument): Bucket {
  return { ...limit, name, unit: `layer.${name}`, on_unavailable: "deny" };
}

/** Returns `bucket` with capacity for any charge. A change of rate keeps the bucket's usage. */
export function unbounded(bucket: Bucket): Bucket {
  return { ...bucket, rate: MAX_HITS };
}
