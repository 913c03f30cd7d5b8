/** A store for express-rate-limit and express-slow-down. */

import { Client } from "./client.js";
import { type Count, Counter, lifetimeMs, type Window } from "./counter.js";
import { UsageError } from "./errors.js";
import { FAILURE_OPTIONS, type FailureOptions, Failures, failingCount } from "./failures.js";
import { callerText } from "./label.js";
import { checkInteger, checkKnown, checkName } from "./options.js";

export interface TollgateStoreOptions extends FailureOptions {
  /** Identifies the limiter. Limiters with the same name share their counts, whatever their limits and windows. */
  name: string;
  /** Default: a client configured by the environment. */
  client?: Client | undefined;
  /** Caps the results of a `limit` function: a key with more hits in a window is denied. Default: no cap. */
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

interface Limiter {
  counter: Counter;
  window: Window;
  /** The store's `maxLimit`, if it applies. */
  cap: number | undefined;
}

/** Pass a new store to each `rateLimit({ store })`. */
export class TollgateStore {
  readonly localKeys = false;
  /** Tells the library's check for double counting which stores are distinct. */
  readonly prefix: string;

  private readonly client: Client;
  private readonly failures: Failures;
  private readonly maxLimit: number | undefined;
  private limiter: Limiter | UsageError | undefined;
  private passOnStoreError = false;

  constructor(options: TollgateStoreOptions) {
    this.prefix = checkName("name", options?.name);
    checkKnown(options, ["name", "client", "maxLimit", ...FAILURE_OPTIONS]);
    this.maxLimit = options.maxLimit ?? undefined;
    checkInteger("maxLimit", this.maxLimit ?? 1, 1, Number.MAX_SAFE_INTEGER);
    this.client = options.client ?? new Client();
    this.failures = new Failures(options);
  }

  init({ windowMs, max, limit = max, passOnStoreError }: LimiterOptions): void {
    this.passOnStoreError ||= Boolean(passOnStoreError);
    try {
      if (this.limiter) throw new UsageError("a TollgateStore serves one limiter: create one for each rateLimit()");

      const isDynamic = typeof limit === "function";
      if (!isDynamic && Number.isNaN(Number(limit))) throw new UsageError(`the limit must be a number, not ${limit}`);
      const cap = isDynamic ? this.maxLimit : undefined;
      // express-slow-down sets a limit of 0 and denies nothing, so the console must not show that limit.
      const window = { windowMs: lifetimeMs(Number(windowMs)), limit: isDynamic ? cap : Number(limit) || undefined };
      this.limiter = { counter: new Counter(this.client, "express-rate-limit", [this.prefix]), window, cap };
    } catch (error) {
      // Recent versions of the library only log this error, so every hit repeats it.
      this.limiter = error as UsageError;
      throw error;
    }
  }

  async increment(key: string): Promise<HitCount> {
    try {
      const { counter, window, cap } = this.initialized();
      const count = await counter.add(callerText(key), 1, window);
      if (cap === undefined || count.hits <= cap) return hitCount(count);

      this.failures.report(new UsageError(`a key was denied at the store's maxLimit of ${cap} hits`));
      return hitCount({ ...count, hits: Number.MAX_SAFE_INTEGER });
    } catch (error) {
      if (this.failures.allows(error, this.passOnStoreError)) return hitCount({ hits: 1, ttlMs: 0 });
      if (this.passOnStoreError) return hitCount({ hits: failingCount(error), ttlMs: 0 });
      throw error;
    }
  }

  async get(key: string): Promise<HitCount | undefined> {
    const count = await this.guard((counter) => counter.get(callerText(key)));
    return count && hitCount(count);
  }

  /** It never rejects: up to version 8.6, the library leaves that unhandled, which ends the process. */
  async decrement(key: string): Promise<void> {
    try {
      await this.initialized().counter.refund(callerText(key));
    } catch (error) {
      this.failures.report(error);
    }
  }

  async resetKey(key: string): Promise<void> {
    await this.guard((counter) => counter.delete(callerText(key)));
  }

  private guard(call: (counter: Counter) => Promise<Count | undefined>): Promise<Count | undefined> {
    const { counter } = this.initialized();
    return this.failures.guard(() => call(counter), undefined, this.passOnStoreError);
  }

  private initialized(): Limiter {
    if (this.limiter === undefined) throw new UsageError("pass the store to rateLimit() before using it");
    if (this.limiter instanceof UsageError) throw this.limiter;
    return this.limiter;
  }
}

function hitCount({ hits, ttlMs }: Count): HitCount {
  return { totalHits: hits, resetTime: new Date(Date.now() + ttlMs) };
}
