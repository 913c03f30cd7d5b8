import type { Decision } from "./api.js";
import {
  BLOCK_LOCK,
  BLOCK_LOCK_MS,
  type Bucket,
  bucketsOf,
  MAX_DURATION_MS,
  MAX_HITS,
  type Quota,
  stateOf,
  unbounded,
} from "./buckets.js";
import { type Charge, Charges } from "./charges.js";
import type { Client } from "./client.js";
import { RejectedError, UnavailableError, UsageError } from "./errors.js";
import type { Failures } from "./failures.js";
import { labelValue } from "./label.js";
import { checkInteger } from "./options.js";

/** The server's bounds on the lifetime of a reservation. */
const MIN_RESERVATION_MS = 1_000;
const MAX_RESERVATION_MS = 86_400_000;
/** The attempts to charge exactly what remains of a limit, while other hits keep taking from it. */
const MAX_FILLS = 8;

export interface CounterOptions {
  client: Client;
  failures: Failures;
  /** The endpoint of the counter's requests: the name of the rate limit package. */
  endpoint: string;
  /** Counters with the same endpoint, name and window share their buckets. */
  name: string;
  /** Whether keys can be blocked, which adds a bucket to each request. */
  hasBlocks?: boolean;
}

/** The state of a key. */
export interface Count {
  /** The hits in the window. It exceeds the limit if the last hit was denied. */
  hits: number;
  /** The time until a denied key may retry, or else until its count is 0. */
  ttlMs: number;
  isBlocked?: boolean;
  /** Whether a denied key was marked within the last window. */
  isMarked?: boolean;
}

type Costs = [Bucket, number][];

/** Translates the operations of the libraries' stores into calls of the HTTP API. */
export class Counter {
  private readonly charges = new Charges();
  /** The refunds, resets and blocks in flight by key. Callers may not await them, but the key's next hit must see them. */
  private readonly changes = new Map<string, Promise<unknown>>();

  constructor(private readonly options: CounterOptions) {}

  async add(key: string, amount: number, quota: Quota): Promise<Count> {
    checkInteger("the number of hits", amount, 0, MAX_HITS);
    if (amount === 0) return this.get(key, quota);
    const { hits, excess } = bucketsOf(quota);

    await this.changes.get(key);
    // The server rejects a cost above the limit instead of denying it.
    const cost = Math.min(amount, hits.rate || 1);
    const decision = await this.charge(key, quota, [hits, cost], this.checked(quota)).catch((error) => {
      this.remember(key, quota, amount);
      throw error;
    });

    const { used, resetAfterMs } = stateOf(decision, hits);
    const counted = denialsOf(decision, quota);
    // A new count of denials starts once the key has stopped exceeding, or else with the first hit of a window.
    const isFresh = quota.keepsExceeding ? counted === 0 : decision.allowed && used === cost;
    const denials = isFresh ? 0 : counted;
    if (isFresh && stateOf(decision, excess).used > 0) await this.tolerate(this.refill(key, [excess]));

    if (!decision.allowed) return this.addDenied(key, amount, quota, decision, denials);
    if (cost < amount || (quota.keepsExceeding && denials > 0)) {
      return this.addDenied(key, Math.max(amount - cost, 1), quota, decision, denials);
    }
    return { hits: used, ttlMs: resetAfterMs };
  }

  async get(key: string, quota: Quota): Promise<Count> {
    await this.changes.get(key);
    return this.read(key, quota);
  }

  /** Refunds the key's newest hits, or all if it has fewer. Refunds nothing, and throws, unless this process charged them. */
  refund(key: string, amount: number, quota: Quota): Promise<void> {
    return this.change(key, async () => {
      checkInteger("the number of hits", amount, 0, MAX_HITS);
      const count = this.options.hasBlocks ? await this.read(key, quota) : undefined;
      if (count?.isBlocked && count.hits - amount <= quota.limit) {
        throw new UsageError("a refund cannot lift a block; delete the key instead");
      }

      const take = (hits: number) => this.charges.take(key, Math.min(hits, amount), performance.now());
      const charges = take(amount) ?? take((count ?? (await this.read(key, quota))).hits);
      if (!charges)
        throw new UsageError("a process can refund only its own recent hits, and each call's hits only once");

      let missing = amount;
      const settlements = charges.map(async ({ amount: charged, reserved }) => {
        const actual = Math.max(charged - missing, 0);
        missing -= charged;
        if (reserved) await this.settle(reserved.reservation, { [reserved.unit]: actual });
      });
      await Promise.all(settlements);
    });
  }

  reset(key: string, quota: Quota): Promise<void> {
    return this.change(key, () => this.clear(key, quota));
  }

  /** Resets the key, and returns its last state. */
  remove(key: string, quota: Quota): Promise<Count> {
    const last = this.get(key, quota);
    return this.change(key, () => last.then(() => this.clear(key, quota)).then(() => last));
  }

  /** Denies the key's hits for `durationMs`, after which it starts afresh. With `denials`, it replaces the key's block and denied hits. */
  block(key: string, durationMs: number, quota: Quota, denials?: number): Promise<void> {
    return this.change(key, () => this.startBlock(key, durationMs, quota, denials));
  }

  /** Marks the key for one window from now. */
  async mark(key: string, quota: Quota): Promise<void> {
    await this.options.client.acquire(await this.request(key, [[unbounded(bucketsOf(quota).mark), 1]]));
  }

  /** Reports the failure of a call that follows a decision. The decision stands. */
  tolerate<T>(call: Promise<T>): Promise<T | undefined> {
    return call.catch((error) => void this.options.failures.report(error));
  }

  /** Runs `call`, and delays the key's hits until it ends. */
  private change<T>(key: string, call: () => Promise<T>): Promise<T> {
    const result = call();
    const pending = Promise.allSettled([this.changes.get(key), result]).then(() => {
      if (this.changes.get(key) === pending) this.changes.delete(key);
    });
    this.changes.set(key, pending);
    return result;
  }

  private async read(key: string, quota: Quota): Promise<Count> {
    const request = await this.request(key, [[bucketsOf(quota).hits, 0], ...this.checked(quota)]);
    return this.countOf(await decide(request, (sent) => this.options.client.peek(sent)), quota);
  }

  private async clear(key: string, quota: Quota): Promise<void> {
    this.charges.forget(key);
    const buckets = [bucketsOf(quota).hits, ...this.checked(quota).map(([bucket]) => bucket)];
    await this.refill(key, this.options.hasBlocks ? [...buckets, BLOCK_LOCK] : buckets);
  }

  private async startBlock(key: string, durationMs: number, quota: Quota, denials?: number): Promise<void> {
    const { hits, excess, block } = bucketsOf(quota);
    checkInteger("the block's duration in ms", Math.ceil(durationMs), 1, MAX_DURATION_MS);
    if (denials) await this.refill(key, [block, BLOCK_LOCK, excess]);

    const request = await this.request(key, [
      [BLOCK_LOCK, 1],
      [block, 1],
    ]);
    const decision = await decide(request, (sent) => this.options.client.reserve(sent));
    if (!decision.reservation) return;
    // The excess over the reservation empties the bucket, and the rest becomes debt.
    const usage = stateOf(decision, block).remaining + Math.ceil(durationMs);
    await this.settle(decision.reservation, { [block.unit]: usage });

    if (denials) await this.charge(key, quota, [excess, Math.min(denials, excess.rate ?? 0)]);
    // A lock that outlasted its block would prevent the next one.
    if (durationMs < BLOCK_LOCK_MS) await this.refill(key, [BLOCK_LOCK]);
    if (durationMs < quota.windowMs) {
      this.charges.forget(key);
      await this.refill(key, [hits]);
    }
  }

  /** The libraries count denied hits too: they use up what remains, and the rest is excess. */
  private async addDenied(
    key: string,
    amount: number,
    quota: Quota,
    decision: Decision,
    denials: number,
  ): Promise<Count> {
    const { hits, excess, mark } = bucketsOf(quota);
    const { ttlMs, isBlocked } = this.countOf(decision, quota);
    const left = isBlocked ? 0 : Math.min(stateOf(decision, hits).remaining, amount - 1);
    const rest = (await this.tolerate(this.fill(key, left, quota))) ?? 0;

    if (quota.keepsExceeding) await this.tolerate(this.mark(key, quota));
    const capacityLeft = (excess.rate ?? 0) - denials;
    const over = amount - rest;
    const cost = quota.keepsExceeding ? over : Math.min(over, capacityLeft);
    // A full count must keep receiving hits, or it would slide out while the key still exceeds.
    const bucket = capacityLeft > 0 ? excess : unbounded(excess);
    const counted = cost > 0 ? await this.tolerate(this.charge(key, quota, [bucket, cost])) : undefined;
    const uncounted = counted?.reservation ? over - cost : over;
    if (uncounted > 0) this.remember(key, quota, uncounted);

    return {
      hits:
        Math.max(Math.floor(quota.limit), 0) +
        Math.max(denials + over, counted && bucket === excess ? stateOf(counted, excess).used : 0),
      ttlMs: (!quota.keepsExceeding && ttlMs) || quota.windowMs,
      isBlocked,
      isMarked: stateOf(decision, mark).used > 0,
    };
  }

  /** Charges `amount`, or as much of it as concurrent hits leave. Returns the charge. */
  private async fill(key: string, amount: number, quota: Quota): Promise<number> {
    const { hits } = bucketsOf(quota);
    let rest = amount;
    for (let attempt = 1; rest > 0 && attempt <= MAX_FILLS; attempt++) {
      const decision = await this.charge(key, quota, [attempt < MAX_FILLS ? hits : unbounded(hits), rest]);
      if (decision.allowed) return rest;
      rest = Math.min(rest, stateOf(decision, hits).remaining);
    }
    return 0;
  }

  private countOf(decision: Decision, quota: Quota): Count {
    const buckets = bucketsOf(quota);
    const hits = stateOf(decision, buckets.hits);
    const denials = denialsOf(decision, quota);
    const block = stateOf(decision, buckets.block);
    const limit = buckets.hits.rate ?? 0;

    if (!block.allowed) return { hits: limit + Math.max(denials, 1), ttlMs: block.retryAfterMs, isBlocked: true };
    if (quota.keepsExceeding && denials > 0) {
      return { hits: limit + denials, ttlMs: stateOf(decision, buckets.mark).resetAfterMs };
    }
    return {
      hits: hits.used + (hits.remaining === 0 ? denials : 0),
      ttlMs: hits.retryAfterMs || hits.resetAfterMs,
    };
  }

  /** The buckets that a hit reads without charging them. */
  private checked(quota: Quota): Costs {
    const { excess, mark, block } = bucketsOf(quota);
    const buckets = [
      excess,
      ...(quota.keepsExceeding || quota.readsMark ? [mark] : []),
      ...(this.options.hasBlocks ? [block] : []),
    ];
    return buckets.map((bucket) => [bucket, 0]);
  }

  private async charge(key: string, quota: Quota, [bucket, amount]: Costs[0], checked: Costs = []): Promise<Decision> {
    const request = await this.request(key, [[bucket, amount], ...checked]);
    const decision = await decide(request, (sent) =>
      this.options.client.reserve({ ...sent, ttl_ms: reservationMs(quota) }),
    );
    const { reservation } = decision;
    if (reservation) this.remember(key, quota, amount, { reservation, unit: bucket.unit });
    return decision;
  }

  private remember(key: string, quota: Quota, amount: number, reserved?: Charge["reserved"]): void {
    const nowMs = performance.now();
    this.charges.add(key, { amount, reserved, expiresAtMs: nowMs + reservationMs(quota) }, nowMs);
  }

  private async settle(reservation: string, actuals: Record<string, number>): Promise<void> {
    await this.options.client.settle({ reservation, actuals }).catch((error) => {
      // With 409, an attempt that got 503 has succeeded. With 410, the hit has just expired.
      if (!(error instanceof RejectedError && [409, 410].includes(error.problem.status))) throw error;
    });
  }

  private async refill(key: string, buckets: Bucket[]): Promise<void> {
    await this.options.client.reset(
      await this.request(
        key,
        buckets.map((bucket) => [bucket, 0]),
      ),
    );
  }

  private async request(key: string, costs: Costs) {
    return {
      endpoint: this.options.endpoint,
      labels: { limiter: await labelValue(this.options.name), key: await labelValue(key) },
      cost: 0,
      costs: Object.fromEntries(costs.map(([bucket, amount]) => [bucket.unit, amount])),
      limits: costs.map(([bucket]) => bucket),
    };
  }
}

/** Returns the denied hits that still count. */
function denialsOf(decision: Decision, quota: Quota): number {
  const { excess, mark } = bucketsOf(quota);
  return quota.keepsExceeding && stateOf(decision, mark).used === 0 ? 0 : stateOf(decision, excess).used;
}

function reservationMs({ windowMs }: Quota): number {
  return Math.min(Math.max(Math.ceil(windowMs), MIN_RESERVATION_MS), MAX_RESERVATION_MS);
}

/**
 * Returns a decision whose limits are all exact. A degraded decision does not say which of its limits lacked a quorum.
 * An admission can only be degraded by a shadow limit. A denial has charged nothing, so it is repeated without those.
 */
async function decide<T extends { limits: Bucket[] }>(
  request: T,
  send: (request: T) => Promise<Decision>,
): Promise<Decision> {
  const decision = await send(request);
  if (!decision.degraded) return decision;
  if (decision.allowed) return { ...decision, limits: decision.limits.filter((limit) => !limit.shadow) };

  const limits = request.limits.filter((limit) => !limit.shadow);
  if (limits.length < request.limits.length) return decide({ ...request, limits }, send);
  throw new UnavailableError("the cluster has no quorum, or no capacity for a new key", { maybeCharged: false });
}
