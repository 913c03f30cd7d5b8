/** Middleware for frameworks that are built on the Fetch API, such as Hono and Next.js. */

import type { AcquireRequest, Decision } from "./api.js";
import { Client } from "./client.js";
import { UnavailableError, UsageError } from "./errors.js";
import { FAILURE_OPTIONS, type FailureOptions, Failures } from "./failures.js";
import { type Identify, labelsOf, withCaller } from "./identify.js";
import { checkKnown, checkName } from "./options.js";
import { Permit } from "./permit.js";

type Awaitable<T> = T | Promise<T>;

const REQUEST_OPTIONS = ["endpoint", "limit", "limits", "cost", "costs", "wait_ms"] as const;
/** They mark the response of a Next.js `middleware.js` that lets the route run afterwards. Nothing reports its end. */
const HANDOVER_HEADERS = ["x-middleware-next", "x-middleware-rewrite"];

export interface RateLimitOptions<R extends Request = Request, C = void>
  extends Pick<AcquireRequest, (typeof REQUEST_OPTIONS)[number]>,
    FailureOptions {
  /**
   * Returns the labels that select the request's limits and buckets. It may read the body, which stays readable.
   * The request fails if there is no label, or one is `null`, `undefined` or empty.
   */
  identify: Identify<R, C>;
  /** Builds the response to a denial. Default: status 429 with a line of text. */
  onDenied?: ((request: R, decision: Decision) => Awaitable<Response>) | undefined;
  /** Default: a client configured by the environment. */
  client?: Client | undefined;
}

/**
 * Calls `next` if the request is allowed, and adds the rate limit headers to the response.
 *
 * `context` is passed to `identify`, for what a `Request` lacks, such as the peer's address or a verified session.
 */
export type Middleware<R extends Request = Request, C = void> = (
  request: R,
  next: () => Awaitable<Response>,
  context: C,
) => Promise<Response>;

export function rateLimit<R extends Request = Request, C = void>(options: RateLimitOptions<R, C>): Middleware<R, C> {
  checkName("endpoint", options?.endpoint);
  checkKnown(options, [...REQUEST_OPTIONS, "identify", "onDenied", "client", ...FAILURE_OPTIONS]);
  const { client = new Client(), identify, onDenied = tooManyRequests, fallback, onError, ...template } = options;
  if (typeof identify !== "function")
    throw new UsageError("identify must be a function that returns a request's labels");
  const failures = new Failures({ fallback, onError });
  const inline = [template.limit, ...(template.limits ?? [])];
  const hasOwnPermits = inline.some((limit) => limit?.algorithm === "concurrency" && !limit.shadow);

  return async (request, next, context) => {
    const labels = await labelsOf(identify, request, context).catch((error) => {
      if (error instanceof UsageError) failures.report(error);
      throw error;
    });
    let decision: Decision;
    try {
      // Only a queued request is worth cancelling: cancelling closes the connection and can strand a permit.
      const signal = template.wait_ms ? request.signal : undefined;
      decision = await client.acquire(withCaller(template, labels, request.method), { signal });
    } catch (error) {
      if (request.signal.aborted) throw error;
      if (failures.allows(error)) return next();
      if (!(error instanceof UnavailableError)) throw error;
      return new Response("Service unavailable\n", { status: 503, headers: { "retry-after": "1" } });
    }

    const { allowed, headers, limits, reservation } = decision;
    if (limits.length === 0) failures.report(new UsageError(`no limit matches a request to ${template.endpoint}`));
    const respond = async () => withHeaders(await (allowed ? next() : onDenied(request, decision)), headers);
    if (!reservation) return respond();

    const actuals = { requests: template.cost ?? 1, ...template.costs };
    const permit = new Permit(client, failures, { reservation, actuals }, decision.ttl_ms);
    const response = await permit.holdDuring(request, respond);
    if (HANDOVER_HEADERS.some((name) => response.headers.has(name))) {
      const error = new UsageError(
        `the concurrency limit of ${template.endpoint} ends before the route runs: call it in the route handler`,
      );
      failures.report(error);
      // A limit that an operator adds to the cluster must not fail every request.
      if (hasOwnPermits) throw error;
    }
    return response;
  };
}

function tooManyRequests(): Response {
  return new Response("Too many requests\n", { status: 429 });
}

/** The fields are lists, so nested middleware adds to them. A `Retry-After` of the application stays. */
function withHeaders(response: Response, headers: Record<string, string>): Response {
  const add = (target: Response) => {
    for (const [name, value] of Object.entries(headers)) {
      if (name !== "retry-after" || !target.headers.has(name)) target.headers.append(name, value);
    }
    return target;
  };

  try {
    return add(response);
  } catch {
    // The headers of a redirect or a fetched response are immutable.
    return add(new Response(response.body, response));
  }
}
