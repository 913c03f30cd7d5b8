/** Runs the middleware's `identify`, and checks its labels. */

import type { AcquireRequest } from "./api.js";
import { UsageError } from "./errors.js";
import { callerText, labelValue } from "./label.js";

type Labels = Record<string, string | number | boolean | null | undefined>;

export type Identify<R, C> = (request: R, context: C) => Labels | Promise<Labels>;

const BODY_READERS = ["arrayBuffer", "blob", "bytes", "formData", "json", "text"] as const;
/** The most labels that a node accepts in a request. */
const MAX_LABELS = 16;

/** Returns valid labels. A missing one is an error, because all callers that lack it would share a bucket. */
export async function labelsOf<R extends Request, C>(
  identify: Identify<R, C>,
  request: R,
  context: C,
): Promise<Record<string, string>> {
  const labels = await preservingBody(request, () => identify(request, context));
  const entries = typeof labels === "object" && labels !== null ? Object.entries(labels) : [];
  if (entries.length === 0) throw new UsageError("identify must return an object with at least one label");

  const valid: [string, string][] = [];
  for (const [name, value] of entries) {
    const text = callerText(value);
    if (text === "") throw new UsageError(`identify returned no value for the label ${JSON.stringify(name)}`);
    valid.push([name, await labelValue(text)]);
  }
  return Object.fromEntries(valid);
}

/** Adds the caller's labels, and `method` for the cluster's limits. An inline limit without `by` ignores the method. */
export function withCaller(template: AcquireRequest, labels: Record<string, string>, method: string): AcquireRequest {
  const by = Object.keys(labels);
  if (by.length >= MAX_LABELS) return { ...template, labels };

  const keyed = (limit: NonNullable<AcquireRequest["limit"]>) => (limit.by?.length ? limit : { ...limit, by });
  return {
    ...template,
    // Hono and Next.js serve HEAD with the handler for GET.
    labels: { method: method === "HEAD" ? "GET" : method, ...labels },
    ...(template.limit && { limit: keyed(template.limit) }),
    ...(template.limits && { limits: template.limits.map(keyed) }),
  };
}

/**
 * Serves each read of the body during `call` from a clone, so that the handler can read it again.
 *
 * Passing a clone instead would lose a framework's additions, such as the cookies of Next.js, and buffer every upload.
 */
async function preservingBody<T>(request: Request, call: () => T | Promise<T>): Promise<T> {
  if (request.method === "GET" || request.method === "HEAD") return call();

  let stream: Request["body"] | undefined;
  const overrides: PropertyDescriptorMap = {
    body: { configurable: true, get: () => (stream ??= request.clone().body) },
  };
  for (const name of BODY_READERS) overrides[name] = { configurable: true, value: async () => request.clone()[name]() };

  Object.defineProperties(request, overrides);
  try {
    return await call();
  } finally {
    for (const name of Object.keys(overrides)) Reflect.deleteProperty(request, name);
    // An unread clone would buffer all that the handler reads.
    stream?.cancel().catch(() => {});
  }
}
