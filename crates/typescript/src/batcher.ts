import type { Problem } from "./api.js";
import { ProtocolError, RejectedError, UnavailableError } from "./errors.js";
import type { components } from "./schema.js";
import { defer } from "./transport.js";

export type Operation = components["schemas"]["CounterOperation"];
export type Result = components["schemas"]["CounterResult"];

/** The server's bound. With the longest labels, so many still fit into its 1 MiB for a body. */
const MAX_OPERATIONS = 500;
/** An older node lacks the route. It says so only to administrators, who alone may call unknown routes. */
const OLDER_NODE = /no such route: \/v1\/counters|scope `admin`|an admin token/;

interface Waiter {
  operation: Operation;
  resolve(result: Result): void;
  reject(error: unknown): void;
}

/** Sends the counter operations of one turn of the event loop in one call, in their order. */
export class Batcher {
  private waiters: Waiter[] = [];

  constructor(private readonly send: (operations: Operation[]) => Promise<Result[]>) {}

  add(operation: Operation): Promise<Result> {
    return new Promise((resolve, reject) => {
      const length = this.waiters.push({ operation, resolve, reject });
      if (length === 1) defer(() => this.flush());
      if (length === MAX_OPERATIONS) void this.flush();
    });
  }

  private async flush(): Promise<void> {
    const waiters = this.waiters.splice(0);
    if (waiters.length === 0) return;
    try {
      const results = await this.send(waiters.map(({ operation }) => operation));
      for (const [index, { operation, resolve, reject }] of waiters.entries()) {
        const result = results?.[index];
        if (result?.error) reject(errorOf(result.error));
        else if (result && (result.count !== undefined || operation.action !== "add")) resolve(result);
        else throw new ProtocolError("the response lacks a count; check the client's url");
      }
    } catch (error) {
      for (const { reject } of waiters) reject(explained(error));
    }
  }
}

function errorOf(problem: Problem): Error {
  if (problem.status < 500) return new RejectedError(problem);
  return new UnavailableError(problem.detail, { maybeCharged: problem.status !== 503 });
}

function explained(error: unknown): unknown {
  if (!(error instanceof RejectedError && OLDER_NODE.test(error.problem.detail))) return error;
  const advice = "the stores need POST /v1/counters, which this node lacks: upgrade every node before the package";
  return new RejectedError({ ...error.problem, status: 404, title: "Not Found", detail: advice });
}
