import { UnavailableError, UsageError } from "./errors.js";

export interface FailureOptions {
  /** Whether requests pass while Tollgate is unavailable. No other error lets a request pass. Default: `deny`. */
  fallback?: "allow" | "deny" | undefined;
  /** Receives every failure, whatever the fallback. Default: `console.error`, at most once in 10 s. */
  onError?: ((error: Error) => unknown) | undefined;
}

export const FAILURE_OPTIONS = ["fallback", "onError"];

/** An outage fails every request, and must not flood the log. */
const LOG_INTERVAL_MS = 10_000;

/** Reports a limiter's failures, and applies its fallback. */
export class Failures {
  private loggedAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly options: FailureOptions) {
    if (![undefined, "allow", "deny"].includes(options.fallback)) {
      throw new UsageError(`fallback must be "allow" or "deny", not ${JSON.stringify(options.fallback)}`);
    }
    if (options.onError !== undefined && typeof options.onError !== "function") {
      throw new UsageError("onError must be a function");
    }
  }

  /**
   * Reports `error`, and returns whether the request passes.
   *
   * @param libraryAllows The library's own option for a failed store, which applies if `fallback` is not set.
   */
  allows(error: unknown, libraryAllows = false): boolean {
    this.report(error);
    const { fallback = libraryAllows ? "allow" : "deny" } = this.options;
    return fallback === "allow" && error instanceof UnavailableError;
  }

  /** Returns the result of `call`, or `allowed` if it fails and the request passes. */
  async guard<T>(call: () => Promise<T>, allowed: T, libraryAllows = false): Promise<T> {
    try {
      return await call();
    } catch (error) {
      if (this.allows(error, libraryAllows)) return allowed;
      throw error;
    }
  }

  /** A callback that throws or rejects changes no decision. */
  report(error: unknown): void {
    const { onError = (failure: Error) => this.log(failure) } = this.options;
    (async () => onError(error as Error))().catch((failure) => this.log(failure));
  }

  private log(error: unknown): void {
    if (performance.now() - this.loggedAtMs < LOG_INTERVAL_MS) return;
    this.loggedAtMs = performance.now();
    console.error("tollgate:", error);
  }
}

/**
 * Returns a count that throws `error` when it is compared. `passOnStoreError` and `skipOnError` let a request pass after
 * any error of the store itself, but an error in the comparison reaches the application's error handler.
 */
export function failingCount(error: unknown): number {
  const count: unknown = {
    valueOf() {
      throw error;
    },
  };
  return count as number;
}
