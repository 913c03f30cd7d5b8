import type { Operation, Result } from "./batcher.js";
import type { Client } from "./client.js";
import { UsageError } from "./errors.js";
import { labelValue } from "./label.js";
import { checkInteger } from "./options.js";

/** The server's bound on a lifetime: fifty years. */
const MAX_DURATION_MS = 50 * 365 * 86_400_000;

/** The state of a key. */
export interface Count {
  /** The hits in the window, including denied ones. Rewards can make it negative. */
  hits: number;
  /** The time until the window ends, or -1 if it never does. */
  ttlMs: number;
}

export interface Window {
  /** Without it, the count never expires. */
  windowMs?: number | undefined;
  /** The limit, which the console shows. The library enforces it. */
  limit?: number | undefined;
  /** What a hit above the limit does: `extend` restarts the window, and `backoff` also doubles it each time. */
  excess?: "extend" | "backoff" | undefined;
}

/** The counts of one limiter. It validates every operation, because the server would reject a whole batch for one. */
export class Counter {
  /** The refunds, rewards, resets and blocks in flight by key. Callers may not await them, but the key's next hit must see them. */
  private readonly changes = new Map<string, Promise<unknown>>();
  private readonly limiter: string | Promise<string>;

  /**
   * Counters with the same `endpoint` and `identity` share their counts. The identity is the limiter's name, and then
   * its place in a Fastify application. It has no limit or window, so that editing those keeps the counts.
   */
  constructor(
    private readonly client: Client,
    private readonly endpoint: string,
    identity: [name: string, place?: unknown],
  ) {
    if (typeof client._count !== "function") throw new UsageError("the client must be a Client of this package");
    // The console reads the name from this JSON, which needs help with the regular expression of a host constraint.
    this.limiter = labelValue(
      JSON.stringify(identity, (_name, value) => (value instanceof RegExp ? String(value) : value)),
    );
  }

  async add(key: string, hits: number, { windowMs, limit, excess }: Window): Promise<Count> {
    const operation: Partial<Operation> = { amount: checkHits(hits), ttl_ms: lifetimeMs(windowMs) };
    if (limit !== undefined && !Number.isNaN(limit)) {
      operation.limit = Math.min(Math.max(Math.floor(limit), 0), Number.MAX_SAFE_INTEGER);
      if (excess) operation[excess] = true;
    }
    if (hits < 0) return (await this.change("add", key, operation)) as Count;
    if (this.changes.has(key)) await this.changes.get(key);
    return (await this.send("add", key, operation)) as Count;
  }

  async get(key: string): Promise<Count | undefined> {
    await this.changes.get(key);
    return this.send("get", key);
  }

  /** Takes back one hit, if the key has any. */
  async refund(key: string): Promise<Count> {
    return (await this.change("refund", key, { amount: 1 })) ?? { hits: 0, ttlMs: 0 };
  }

  async set(key: string, hits: number, windowMs: number | undefined): Promise<Count> {
    return (await this.change("set", key, { amount: checkHits(hits), ttl_ms: lifetimeMs(windowMs) })) as Count;
  }

  /** Returns the key's last state. */
  delete(key: string): Promise<Count | undefined> {
    return this.change("delete", key);
  }

  private change(...parameters: Parameters<Counter["send"]>): Promise<Count | undefined> {
    const [, key] = parameters;
    const result = this.send(...parameters);
    const pending = Promise.allSettled([this.changes.get(key), result]).then(() => {
      if (this.changes.get(key) === pending) this.changes.delete(key);
    });
    this.changes.set(key, pending);
    return result;
  }

  private async send(action: Operation["action"], key: string, fields?: Partial<Operation>) {
    if (key === "") throw new UsageError("the key is missing or empty, so it identifies no caller");
    const labels = { key: await labelValue(key), limiter: await this.limiter };
    return countOf(await this.client._count({ action, endpoint: this.endpoint, labels, ...fields }));
  }
}

/** Rounds a window up to whole milliseconds, and shortens it to the server's bound. */
export function lifetimeMs(windowMs: number | undefined): number | undefined {
  if (windowMs === undefined) return undefined;
  if (windowMs > 0) return Math.min(Math.ceil(windowMs), MAX_DURATION_MS);
  throw new UsageError(`the window must be longer than 0 ms, not ${windowMs} ms`);
}

function checkHits(hits: number): number {
  return checkInteger("the number of hits", hits, Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
}

function countOf({ count, ttl_ms: ttlMs = -1 }: Result): Count | undefined {
  return count === undefined ? undefined : { hits: count, ttlMs };
}
