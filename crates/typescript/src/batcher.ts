import type { Problem } from "./api.js";
import { ProtocolError, RejectedError, UnavailableError } from "./errors.js";
import type { components } from "./schema.js";
import { defer } from "./transport.js";

export type Operation = components["schemas"]["CounterOperation"];
export type Result = components["schemas"]["CounterResult"];

/** The server's bound. With the longest labels, so many still fit into its 1 MiB for a body. */
const MAX_OPERATIONS = 500;

interface Waiter {
  operation: Operation;
  resolve(result: Result): void;
  reject(error: unknown): void;
}

/** Sends the counter operations of one turn of the event loop in one call, in their order. */
export class Batcher {
  private waiters: Waiter[] = [];

  constructor(
    private readonly send: (operations: Operation[], deadlineMs: number) => Promise<Result[]>,
    private readonly deadlineMs: number,
    private readonly nodes: { readonly size: number },
  ) {}

  add(operation: Operation): Promise<Result> {
    return new Promise((resolve, reject) => {
      const length = this.waiters.push({ operation, resolve, reject });
      if (length === 1) defer(() => this.flush());
      if (length === MAX_OPERATIONS) void this.flush();
    });
  }

  /**
   * An operation with status 503 was not applied, so it is sent again, by when the client prefers the next node. One try
   * for each address is enough, because a node itself waits through an election.
   */
  private async flush(): Promise<void> {
    let waiters = this.waiters.splice(0);
    const endMs = performance.now() + this.deadlineMs;
    try {
      for (let tries = 1; waiters.length > 0; tries++) {
        const operations = waiters.map(({ operation }) => operation);
        const results = await this.send(operations, Math.max(Math.floor(endMs - performance.now()), 1));
        const resends = tries < this.nodes.size && performance.now() < endMs;
        waiters = waiters.filter(({ operation, resolve, reject }, index) => {
          const result = results?.[index];
          if (resends && result?.error?.status === 503) return true;
          if (result?.error) reject(errorOf(result.error));
          else if (result && (result.count !== undefined || operation.action !== "add")) resolve(result);
          else throw new ProtocolError("the response lacks a count; check the client's url");
          return false;
        });
      }
    } catch (error) {
      for (const { reject } of waiters) reject(error);
    }
  }
}

function errorOf(problem: Problem): Error {
  if (problem.status < 500) return new RejectedError(problem);
  return new UnavailableError(problem.detail, { maybeCharged: problem.status !== 503 });
}
