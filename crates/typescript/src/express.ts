/** A store for express-rate-limit. */

import { bucketsOf, MAX_HITS, type Quota } from "./buckets.js";
import { Client } from "./client.js";
import { type Count, Counter } from "./counter.js";
import { UsageError } from "./errors.js";
import { FAILURE_OPTIONS, type FailureOptions, Failures, failingCount } from "./failures.js";
import { checkInteger, checkKnown, checkName } from "./options.js";

export interface TollgateStoreOptions extends FailureOptions {
  /** Identifies the limiter. Limiters share their buckets if their name, window and limit are all equal. */
  name: string;
  /** Default: a client configured by the environment. */
  client?: Client | undefined;
  /** The highest result of a `limit` function. A key with more hits in a window is denied. Default: 10,000. */
  maxLimit?: number | undefined;
}

/** The options of express-rate-limit that concern its store. */
interface LimiterOptions {
  windowMs: number;
  limit?: unknown;
  /** The name of `limit` up to version 6. */
  max?: unknown;
  passOnStoreError?: boolean;
}

interface HitCount {
  totalHits: number;
  resetTime: Date;
}

/** Pass a new store to each `rateLimit({ store })`. */
export class TollgateStore {
  readonly localKeys = false;
  /** Tells the library's check for double counting which stores are distinct. */
  prefix: string;

  private readonly client: Client;
  private readonly failures: Failures;
  private readonly maxLimit: number;
  private limiter: { counter: Counter; quota: Quota } | UsageError | undefined;
  private passOnStoreError = false;

  constructor(options: TollgateStoreOptions) {
    this.prefix = checkName("name", options?.name);
    checkKnown(options, ["name", "client", "maxLimit", ...FAILURE_OPTIONS]);
    this.maxLimit = checkInteger("maxLimit", options.maxLimit ?? 10_000, 1, MAX_HITS);
    this.client = options.client ?? new Client();
    this.failures = new Failures(options);
  }

  init({ windowMs, max, limit = max, passOnStoreError }: LimiterOptions): void {
    this.passOnStoreError ||= Boolean(passOnStoreError);
    try {
      if (this.limiter) throw new UsageError("a TollgateStore serves one limiter: create one for each rateLimit()");

      // The library calls a limit function after the store, so the store charges even the hits that the library denies.
      // In a sliding window, a client that keeps retrying would then never recover.
      const isFixed = typeof limit === "function";
      const quota = { windowMs, isFixed, limit: isFixed ? this.maxLimit : Number(limit) };
      bucketsOf(quota);
      this.prefix = `${this.prefix} ${isFixed ? "dynamic" : quota.limit}/${windowMs}`;
      const { client, failures, prefix: name } = this;
      this.limiter = { counter: new Counter({ client, failures, name, endpoint: "express-rate-limit" }), quota };
    } catch (error) {
      // Recent versions of the library only log this error, so every hit repeats it.
      this.limiter = error as UsageError;
      throw error;
    }
  }

  async increment(key: string): Promise<HitCount> {
    try {
      const { counter, quota } = this.initialized();
      const count = await counter.add(String(key), 1, quota);
      if (!quota.isFixed || count.hits <= quota.limit) return hitCount(count);

      // The count stops here, so it would never reach a higher limit.
      this.failures.report(new UsageError(`a key was denied at the store's maxLimit of ${quota.limit} hits`));
      return hitCount({ ...count, hits: Number.MAX_SAFE_INTEGER });
    } catch (error) {
      if (this.failures.allows(error, this.passOnStoreError)) return hitCount({ hits: 1, ttlMs: 0 });
      if (this.passOnStoreError) return hitCount({ hits: failingCount(error), ttlMs: 0 });
      throw error;
    }
  }

  async get(key: string): Promise<HitCount | undefined> {
    const count = await this.guard((counter, quota) => counter.get(String(key), quota));
    return count?.hits ? hitCount(count) : undefined;
  }

  async decrement(key: string): Promise<void> {
    await this.guard((counter, quota) => counter.refund(String(key), 1, quota));
  }

  async resetKey(key: string): Promise<void> {
    await this.guard((counter, quota) => counter.reset(String(key), quota));
  }

  private guard<T>(call: (counter: Counter, quota: Quota) => Promise<T>): Promise<T | undefined> {
    const { counter, quota } = this.initialized();
    return this.failures.guard<T | undefined>(() => call(counter, quota), undefined, this.passOnStoreError);
  }

  private initialized(): { counter: Counter; quota: Quota } {
    if (this.limiter === undefined) throw new UsageError("pass the store to rateLimit() before using it");
    if (this.limiter instanceof UsageError) throw this.limiter;
    return this.limiter;
  }
}

function hitCount({ hits, ttlMs }: Count): HitCount {
  return { totalHits: hits, resetTime: new Date(Date.now() + ttlMs) };
}
