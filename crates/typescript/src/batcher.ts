import type { Call } from "./call.js";
import { ProtocolError, RejectedError, UnavailableError } from "./errors.js";
import type { Answer, Failure } from "./exchange.js";
import { MAX_RESENDS } from "./retries.js";
import type { components } from "./schema.js";
import { defer } from "./transport.js";

export type Operation = components["schemas"]["CounterOperation"];
export type Result = components["schemas"]["CounterResult"];

/** The server's bound. With the longest labels, so many still fit into its 1 MiB for a body. */
const MAX_OPERATIONS = 500;
/** The `Retry-After` of a node's 503, which the result of an operation lacks. */
const RETRY_AFTER_MS = 1_000;

interface Waiter {
  operation: Operation;
  resolve(result: Result): void;
  reject(error: unknown): void;
}

/** Sends the counter operations of one turn of the event loop in one call, in their order. */
export class Batcher {
  private readonly waiters: Waiter[] = [];

  constructor(
    private readonly send: (call: Call) => Promise<unknown>,
    private readonly prefix: string | undefined,
  ) {}

  add(operation: Operation): Promise<Result> {
    return new Promise((resolve, reject) => {
      const length = this.waiters.push({ operation, resolve, reject });
      if (length === 1) defer(() => this.flush());
      if (length === MAX_OPERATIONS) this.flush();
    });
  }

  private flush(): void {
    if (this.waiters.length === 0) return;
    const batch = new Batch(this.waiters.splice(0), this.prefix);
    this.send(batch).catch((error) => batch.fail(error));
  }
}

/** Settles each operation as soon as it can. The next attempt sends only the others. */
class Batch implements Call {
  readonly route = { path: "/v1/counters", field: "results" };
  losses = 0;
  unserved = 0;

  constructor(
    private waiters: Waiter[],
    private readonly prefix: string | undefined,
  ) {}

  get mayResend(): boolean {
    return this.losses < MAX_RESENDS && this.waiters.every(isRepeatable);
  }

  nextBody(): string {
    return JSON.stringify({ prefix: this.prefix, operations: this.waiters.map(({ operation }) => operation) });
  }

  /** An operation with status 503 was not applied. One with 504 may have been. */
  accept({ body }: Answer): Failure | undefined {
    const { results } = body as { results?: Result[] };
    let failure: Failure | undefined;
    let isLost = false;
    this.waiters = this.waiters.filter((waiter, index) => {
      const result = results?.[index];
      if (!result?.error || result.error.status < 500) {
        settle(waiter, result);
        return false;
      }
      const reason = result.error.detail;
      const isPending = result.error.status === 503 || this.loseOne(waiter, { kind: "unknown", reason });
      if (isPending) failure = { kind: "unserved", reason, retryAfterMs: RETRY_AFTER_MS };
      isLost ||= isPending && result.error.status !== 503;
      return isPending;
    });
    if (isLost) this.losses += 1;
    return failure;
  }

  lose(failure: Failure): boolean {
    this.waiters = this.waiters.filter((waiter) => this.loseOne(waiter, failure));
    this.losses += 1;
    return this.waiters.length > 0;
  }

  fail(error: unknown): void {
    for (const { reject } of this.waiters) reject(error);
  }

  /** Rejects an operation with an unknown outcome, or returns `true` if it may be sent again. */
  private loseOne(waiter: Waiter, { reason, cause }: Failure): boolean {
    if (isRepeatable(waiter) && this.losses < MAX_RESENDS) return true;
    waiter.reject(new UnavailableError(reason, { maybeCharged: true, cause }));
    return false;
  }
}

/** A second hit can only deny more. A second refund, reward, block or deletion could free units. */
function isRepeatable({ operation: { action, amount = 0 } }: Waiter): boolean {
  return action === "get" || (action === "add" && amount >= 0);
}

function settle({ operation, resolve, reject }: Waiter, result: Result | undefined): void {
  if (result?.error) reject(new RejectedError(result.error));
  else if (result && (result.count !== undefined || operation.action !== "add")) resolve(result);
  else throw new ProtocolError("the response lacks a count; check the client's url");
}
