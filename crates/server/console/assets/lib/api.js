// The HTTP API client.

import { withParams } from "./url.js";

/**
 * @typedef {object} RequestOptions
 * @property {unknown} [body] Sent as JSON, unless it is a string, a Blob or FormData.
 * @property {import("./url.js").Params} [params]
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 * @property {number} [timeoutMs]
 * @property {number[]} [allow] Error statuses to return instead of throwing.
 */

export class ApiError extends Error {
  /** @param {number} status Zero if there was no response. @param {any} problem */
  constructor(status, problem) {
    super(problem?.detail ?? problem?.error?.message ?? `The node responded with status ${status}.`);
    this.status = status;
    this.problem = problem;
    /** @type {string | undefined} */
    this.field = problem?.field ?? undefined;
  }
}

/** Parses JSON. Integers that a number cannot represent become bigints. @param {string} text @returns {any} */
export function parseJson(text) {
  /** @type {(key: string, value: unknown, context?: {source?: string}) => unknown} */
  const exact = (_, value, { source = "" } = {}) =>
    /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? BigInt(source) : value;
  return JSON.parse(text, /[^.\d]\d{16}|^\d{16}/.test(text) ? exact : undefined);
}

/** Serializes a value that may contain bigints. @param {unknown} value @param {number} [indent] */
export function toJson(value, indent) {
  const { rawJSON } = /** @type {any} */ (JSON);
  return JSON.stringify(value, (_, item) => (typeof item === "bigint" ? rawJSON(String(item)) : item), indent);
}

/** A template tag that encodes path segments. @param {TemplateStringsArray} parts @param {unknown[]} segments */
export const route = (parts, ...segments) =>
  String.raw(parts, ...segments.map((segment) => encodeURIComponent(String(segment))));

/**
 * @param {string} method
 * @param {string} path
 * @param {RequestOptions} [options]
 * @returns {Promise<{status: number, headers: Headers, data: any}>}
 */
async function send(method, path, { body, params, headers, signal, timeoutMs, allow = [] } = {}) {
  // A browser resolves these segments even if they are encoded, and would address another resource.
  if (/\/\.\.?(\/|$)/.test(path.split("?")[0])) {
    throw new ApiError(400, { detail: 'A browser cannot address the names "." and "..".' });
  }

  const isRaw = body == null || typeof body === "string" || body instanceof Blob || body instanceof FormData;
  const sent = new Headers({ "Tollgate-Console": "1", ...headers });
  if (!isRaw) sent.set("Content-Type", sent.get("Content-Type") ?? "application/json");
  const timeout = AbortSignal.timeout(timeoutMs ?? (method === "GET" ? 10_000 : 60_000));
  const request = {
    method,
    headers: sent,
    body: isRaw ? body : toJson(body),
    signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
  };

  let response, text;
  try {
    response = await fetch(withParams(path, params), { ...request, cache: "no-store" });
    text = await response.text();
  } catch {
    const caution = method === "GET" ? "" : " The request may still have taken effect.";
    throw new ApiError(0, { detail: `The node did not respond.${caution}` });
  }

  const { status } = response;
  const isJson = /[/+]json(;|$)/.test(response.headers.get("Content-Type") ?? "");
  const data = text === "" ? null : isJson ? parseJson(text) : text;
  if (response.ok || allow.includes(status)) return { status, headers: response.headers, data };
  if (status === 401 && path !== "/v1/session") dispatchEvent(new Event("console:unauthorized"));
  throw new ApiError(status, data);
}

/** @type {(method: string) => (path: string, body?: unknown, options?: RequestOptions) => Promise<any>} */
const withBody = (method) => async (path, body, options) => (await send(method, path, { ...options, body })).data;

export const api = {
  send,
  /** @param {string} path @param {import("./url.js").Params} [params] @param {RequestOptions} [options] */
  get: async (path, params, options) => (await send("GET", path, { params, ...options })).data,
  post: withBody("POST"),
  put: withBody("PUT"),
  patch: withBody("PATCH"),
  /** @param {string} path @param {RequestOptions} [options] */
  delete: async (path, options) => (await send("DELETE", path, options)).data,
};
