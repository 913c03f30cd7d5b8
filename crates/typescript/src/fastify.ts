/** A store for @fastify/rate-limit. */

import { Client } from "./client.js";
import { type Count, Counter, lifetimeMs, type Window } from "./counter.js";
import { TollgateError, UnavailableError, UsageError } from "./errors.js";
import { FAILURE_OPTIONS, type FailureOptions, Failures, failingCount } from "./failures.js";
import { callerText } from "./label.js";
import { checkKnown, checkName } from "./options.js";

export interface TollgateStoreOptions extends FailureOptions {
  /** Identifies the application. Each route with its own `rateLimit` gets its own counts under this name. */
  name: string;
  /** Default: a client configured by the environment. */
  client?: Client | undefined;
}

type Callback = (error: Error | null, result?: { current: number; ttl: number }) => void;

export interface FastifyStore {
  incr(key: string, callback: Callback, timeWindow: number, max: number): void;
  read(key: string, callback: Callback, timeWindow: number, max: number): void;
  decr(key: string, callback: Callback, timeWindow: number, max: number): void;
  child(options: object): FastifyStore;
}

/** The options of the plugin or of a route that concern the store. */
interface LimiterOptions {
  max?: unknown;
  timeWindow?: unknown;
  ban?: number;
  skipOnError?: boolean;
  continueExceeding?: boolean;
  exponentialBackoff?: boolean;
  routeInfo?: { method?: string | string[]; url?: string; constraints?: object };
}

/** Returns the class to pass as the plugin's `store`. */
export function tollgateStore(options: TollgateStoreOptions): new (options: object) => FastifyStore {
  checkName("name", options?.name);
  checkKnown(options, ["name", "client", ...FAILURE_OPTIONS]);
  const application = {
    name: options.name,
    client: options.client ?? new Client(),
    failures: new Failures(options),
    unrouted: 0,
  };

  return class extends Store {
    constructor(limiter: object) {
      super(application, limiter);
    }
  };
}

interface Application {
  name: string;
  client: Client;
  failures: Failures;
  /** The limiters so far that belong to no route. Only their order identifies them across processes. */
  unrouted: number;
}

class Store implements FastifyStore {
  private readonly counter: Counter;

  constructor(
    private readonly application: Application,
    private readonly limiter: LimiterOptions,
  ) {
    // A constant window is checked at startup. The plugin itself replaces an invalid `max`.
    if (typeof limiter.timeWindow === "number") lifetimeMs(limiter.timeWindow);
    const { method, url, constraints } = limiter.routeInfo ?? {};
    const place = url === undefined ? application.unrouted++ : [method, url, constraints];
    this.counter = new Counter(application.client, "fastify-rate-limit", [application.name, place]);
  }

  incr(key: string, callback: Callback, first: number, second: number): void {
    const window = this.window(first, second);
    this.respond(callback, async () => {
      if (second === undefined) throw new UsageError("the Tollgate store needs @fastify/rate-limit 9 or later");
      if (Number.isNaN(window.limit)) throw new UsageError("max must be a number");
      return this.counter.add(callerText(key), 1, window);
    });
  }

  read(key: string, callback: Callback): void {
    this.respond(callback, async () => (await this.counter.get(callerText(key))) ?? { hits: 0, ttlMs: 0 });
  }

  decr(key: string, callback: Callback): void {
    this.respond(callback, () => this.counter.refund(callerText(key)));
  }

  child(limiter: object): FastifyStore {
    return new Store(this.application, limiter);
  }

  /** The plugin passes `timeWindow, max` since version 10, and `max, ban` in version 9. */
  private window(first: number, second: number): Window {
    const { max, timeWindow, ban, continueExceeding, exponentialBackoff } = this.limiter;
    const hasOneWindow = typeof timeWindow === "number";
    // If the numbers fit both, an option that version 9 lacks decides.
    const isVersion9 = hasOneWindow && second === ban && (first !== timeWindow || exponentialBackoff === undefined);
    return {
      limit: Number(typeof max === "number" ? max : isVersion9 ? first : second),
      windowMs: Number(hasOneWindow ? timeWindow : first),
      excess: continueExceeding ? "extend" : exponentialBackoff ? "backoff" : undefined,
    };
  }

  private respond(callback: Callback, call: () => Promise<Count>): void {
    const { skipOnError } = this.limiter;
    call().then(
      ({ hits, ttlMs }) => callback(null, { current: hits, ttl: ttlMs }),
      (error) => {
        if (this.application.failures.allows(error, skipOnError)) return callback(null, { current: 0, ttl: 0 });
        if (skipOnError) return callback(null, { current: failingCount(forVisitors(error)), ttl: 0 });
        callback(forVisitors(error));
      },
    );
  }
}

/** Fastify's default handler sends an error's message to the visitor, so the details move to its `cause`. */
function forVisitors(cause: unknown): Error {
  if (!(cause instanceof UnavailableError)) return new TollgateError("The rate limit check failed", { cause });
  const error = new UnavailableError("", { maybeCharged: cause.maybeCharged, cause });
  return Object.assign(error, { message: "Service unavailable" });
}
