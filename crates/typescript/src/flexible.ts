/** A store for rate-limiter-flexible. */

import { type IRateLimiterStoreOptions, RateLimiterRes, type RateLimiterStoreAbstract } from "rate-limiter-flexible";
import base from "rate-limiter-flexible/lib/RateLimiterStoreAbstract.js";
import { bucketsOf, MAX_DURATION_MS, type Quota } from "./buckets.js";
import { Client } from "./client.js";
import { type Count, Counter } from "./counter.js";
import { UnavailableError, UsageError } from "./errors.js";
import { FAILURE_OPTIONS, type FailureOptions, Failures } from "./failures.js";
import { checkKnown, checkName } from "./options.js";

const LIBRARY_OPTIONS = [
  "points",
  "duration",
  "blockDuration",
  "blockOnConsumed",
  "execEvenly",
  "execEvenlyMinDelayMs",
  "inMemoryBlockOnConsumed",
  "inMemoryBlockDuration",
  "insuranceLimiter",
] as const;

export interface RateLimiterTollgateOptions
  extends Pick<IRateLimiterStoreOptions, (typeof LIBRARY_OPTIONS)[number] & keyof IRateLimiterStoreOptions>,
    FailureOptions {
  /** Identifies the limiter. Limiters share their buckets if their prefix, points and duration are all equal. */
  keyPrefix: string;
  /** Default: a client configured by the environment. */
  storeClient?: Client | undefined;
}

/** A count, and the points of the hit that led to it. */
type Result = Count & { points?: number };
type Settle = (value: unknown) => void;

/** The members of the base class that the library's declarations omit. */
interface StoreHooks {
  inMemoryBlockOnConsumed: number;
  _handleError(error: unknown, method: string, resolve: Settle, reject: Settle, ...parameters: unknown[]): void;
  _afterConsume(resolve: Settle, reject: Settle, key: string, points: number, result: Result): void;
}

const StoreBase = base as new (options: object) => RateLimiterStoreAbstract & StoreHooks;

/** Replaces `RateLimiterRedis` or `RateLimiterMemory`. The library calls the methods that start with `_`. */
export class RateLimiterTollgate extends StoreBase {
  private readonly counter: Counter;
  private readonly failures: Failures;

  constructor(options: RateLimiterTollgateOptions) {
    super(options);
    // An older version of the library lacks some of them.
    const supported = LIBRARY_OPTIONS.filter((option) => option in this);
    checkKnown(options, [...supported, "keyPrefix", "storeClient", ...FAILURE_OPTIONS]);
    bucketsOf(this.quota());
    const name = `${checkName("keyPrefix", options.keyPrefix)} ${this.points}/${this.duration}`;
    if (options.insuranceLimiter && options.fallback) {
      throw new UsageError("set either fallback or insuranceLimiter, because each decides during an outage");
    }
    const client = options.storeClient ?? new Client();
    if (typeof client.reserve !== "function") throw new UsageError("storeClient must be a Tollgate Client");

    this.failures = new Failures(options);
    this.counter = new Counter({
      client,
      failures: this.failures,
      name,
      hasBlocks: true,
      endpoint: "rate-limiter-flexible",
    });
  }

  async _upsert(key: string, points: number, durationMs: number, replaces = false): Promise<Count> {
    // An allowed hit counts as the key's first, which `execEvenly` does not delay.
    const allowed = { hits: Math.min(Math.max(points, 0), this.points), ttlMs: 0 };
    return this.failures.guard(async () => {
      const quota = this.quota();
      if (replaces && points > this.points) {
        await this.counter.block(key, durationMs || MAX_DURATION_MS, quota, Math.ceil(points - this.points));
        return { hits: points, ttlMs: durationMs, isBlocked: true };
      }

      if ((durationMs || MAX_DURATION_MS) !== quota.windowMs) {
        throw new UsageError("a key cannot have its own duration, unless it is blocked; use another limiter");
      }
      if (replaces) await this.counter.reset(key, quota);
      if (points >= 0) return this.counter.add(key, points, quota);
      await this.counter.refund(key, -points, quota);
      return this.counter.get(key, quota);
    }, allowed);
  }

  async _get(key: string): Promise<Count | null> {
    const count = await this.failures.guard(() => this.counter.get(key, this.quota()), null);
    return count?.hits ? count : null;
  }

  _delete(key: string): Promise<boolean> {
    return this.failures.guard(async () => (await this.counter.remove(key, this.quota())).hits > 0, false);
  }

  _getRateLimiterRes(
    _key: string,
    changed: number,
    { hits, ttlMs, isBlocked, points = changed }: Result,
  ): RateLimiterRes {
    const isForever = isBlocked ? ttlMs > MAX_DURATION_MS / 2 : this.duration === 0;
    return new RateLimiterRes(Math.max(this.points - hits, 0), isForever ? -1 : ttlMs, hits, hits === points);
  }

  /** As in the library, a key that a penalty takes beyond the threshold is denied but not blocked. */
  override async penalty(...parameters: Parameters<RateLimiterStoreAbstract["penalty"]>): Promise<RateLimiterRes> {
    const result = await super.penalty(...parameters);
    if (this.isBlockable(result.consumedPoints)) {
      await this.counter.tolerate(this.counter.mark(this.getKey(parameters[0]), this.quota()));
    }
    return result;
  }

  /** Starts `blockDuration`. The base class would do so only for an exact count, which a lost call could skip. */
  override _afterConsume(resolve: Settle, reject: Settle, key: string, points: number, count: Count): void {
    const durationMs = this.blockDuration * 1000;
    // In every version, a hit of 0 points crosses no threshold, so the base class starts no block of its own.
    const finish = (result: Count) => super._afterConsume(resolve, reject, key, 0, { ...result, points });
    const isPenalized = count.isMarked && this.isBlockable(count.hits - points);
    if (count.isBlocked || isPenalized || !this.isBlockable(count.hits)) {
      finish(count);
      return;
    }

    const blocked = { ...count, ttlMs: durationMs, isBlocked: true };
    this.counter
      .tolerate(this.counter.block(key, durationMs, this.quota()).then(() => blocked))
      .then((result) => finish(result ?? count))
      .catch(reject);
  }

  /** Only an outage reaches the insurance limiter. It would hide a wrong token, and count in each process forever. */
  override _handleError(
    error: unknown,
    method: string,
    resolve: Settle,
    reject: Settle,
    ...parameters: unknown[]
  ): void {
    if (error instanceof UnavailableError) super._handleError(error, method, resolve, reject, ...parameters);
    else reject(error);
  }

  private isBlockable(hits: number): boolean {
    return this.blockDuration > 0 && hits > this.points && hits >= (this.blockOnConsumed || 0);
  }

  private quota(): Quota {
    const maxExcess = Math.max(this.blockOnConsumed || 0, this.inMemoryBlockOnConsumed) - this.points;
    return {
      limit: this.points,
      windowMs: this.duration * 1000 || MAX_DURATION_MS,
      maxExcess,
      readsMark: this.blockDuration > 0,
    };
  }
}
