/** A store for rate-limiter-flexible. */

import { type IRateLimiterStoreOptions, RateLimiterRes, type RateLimiterStoreAbstract } from "rate-limiter-flexible";
import base from "rate-limiter-flexible/lib/RateLimiterStoreAbstract.js";
import { Client } from "./client.js";
import { type Count, Counter, lifetimeMs } from "./counter.js";
import { UnavailableError, UsageError } from "./errors.js";
import { FAILURE_OPTIONS, type FailureOptions, Failures } from "./failures.js";
import { callerText } from "./label.js";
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
  /** Identifies the limiter. Limiters with the same prefix share their counts, whatever their points and durations. */
  keyPrefix: string;
  /** Default: a client configured by the environment. */
  storeClient?: Client | undefined;
}

type Settle = (value: unknown) => void;

/** The members of the base class that the library's declarations omit. */
interface StoreHooks {
  inMemoryBlockOnConsumed: number;
  _handleError(error: unknown, method: string, resolve: Settle, reject: Settle, ...parameters: unknown[]): void;
}

const StoreBase = base as new (options: object) => RateLimiterStoreAbstract & StoreHooks;

/** Replaces `RateLimiterRedis` or `RateLimiterMemory`. The library calls the methods that start with `_`. */
export class RateLimiterTollgate extends StoreBase {
  private readonly counter: Counter;
  private readonly failures: Failures;

  constructor(options: RateLimiterTollgateOptions) {
    super(options);
    // Not every supported version of the library has all of them.
    const supported = LIBRARY_OPTIONS.filter((option) => option in this);
    checkKnown(options, [...supported, "keyPrefix", "storeClient", ...FAILURE_OPTIONS]);
    lifetimeMs(this.duration * 1000 || undefined);
    if (Number.isNaN(Number(this.points))) throw new UsageError(`points must be a number, not ${this.points}`);
    const name = checkName("keyPrefix", options.keyPrefix);
    if (options.insuranceLimiter && options.fallback) {
      throw new UsageError("set either fallback or insuranceLimiter, because each decides during an outage");
    }

    this.failures = new Failures(options);
    this.counter = new Counter(options.storeClient ?? new Client(), "rate-limiter-flexible", [name]);
  }

  /** The prefix would disguise a missing key, which the counter must reject. */
  override getKey(key: string | number): string {
    const text = callerText(key);
    return text && super.getKey(text);
  }

  _upsert(key: string, amount: number | string, durationMs: number, replaces = false): Promise<Count> {
    const points = Number(amount);
    const windowMs = durationMs === 0 ? undefined : durationMs;
    const call = () => {
      // The Redis store takes a string too, but only a positive integer.
      if (typeof amount !== "number" && !/^[1-9]\d*$/.test(amount)) {
        throw new UsageError(
          `points must be a number or a positive integer as a string, not ${JSON.stringify(amount)}`,
        );
      }
      // A block sets one point more than the limit, which may be a fraction.
      if (replaces) return this.counter.set(key, points > this.points ? Math.ceil(points) : points, windowMs);
      return this.counter.add(key, points, { windowMs, limit: Number(this.points) });
    };
    // An allowed hit counts as the key's first, which `execEvenly` does not delay.
    return this.failures.guard(call, { hits: Math.min(Math.max(points, 0), this.points), ttlMs: 0 });
  }

  async _get(key: string): Promise<Count | null> {
    return (await this.failures.guard(() => this.counter.get(key), undefined)) ?? null;
  }

  async _delete(key: string): Promise<boolean> {
    return (await this.failures.guard(() => this.counter.delete(key), undefined)) !== undefined;
  }

  _getRateLimiterRes(_key: string, changed: number, { hits, ttlMs }: Count): RateLimiterRes {
    return new RateLimiterRes(Math.max(this.points - hits, 0), ttlMs, hits, hits === changed);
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
}
