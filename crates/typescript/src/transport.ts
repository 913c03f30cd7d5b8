/** Sends an HTTP request with `node:http` where it exists, because `fetch` takes several times the CPU. */

/// <reference types="node" />
import type * as NodeHttp from "node:http";

/** Several times the response to a request that matches the server's maximum of 1,000 limits. */
const MAX_RESPONSE_BYTES = 4 << 20;

export interface Message {
  headers: Record<string, string>;
  /** Without a body, the request is a `GET`. */
  body?: string;
  signal: AbortSignal;
}

export interface Received {
  status: number;
  headers: Record<string, string | string[] | undefined>;
  /** The body, or nothing if it is too large. */
  text: string;
}

// An import would break bundles for edge runtimes. Other runtimes that imitate Node.js have a faster `fetch`.
const { process: runtime, navigator: agent } = globalThis as Partial<typeof globalThis>;
const isNode = runtime?.versions?.node && (agent?.userAgent ?? "Node.js").startsWith("Node.js");
const load = (name: string) => (isNode ? runtime.getBuiltinModule?.(name) : undefined) as typeof NodeHttp | undefined;
const [plain, secure] = [load("node:http"), load("node:https")];

/** Runs a callback after the requests of all ready sockets. Edge runtimes let no request wait for another's call. */
export const defer = isNode ? globalThis.setImmediate : (callback: () => void) => queueMicrotask(callback);

export function transmit(url: string, { headers, body, signal }: Message): Promise<Received> {
  const method = body === undefined ? "GET" : "POST";
  const http = url.startsWith("https:") ? secure : plain;
  if (http === undefined) return fetch(url, { method, headers, body, signal, redirect: "manual" }).then(readResponse);

  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    // Node.js copies the options several times, so the fewest cost the least.
    const { hostname, port, pathname, search } = new URL(url);
    const options = { host: hostname.replace(/[[\]]/g, ""), port, path: pathname + search, method, headers };
    const request = http.request(options, (response) => {
      const finish = (text: string) => resolve({ status: response.statusCode ?? 0, headers: response.headers, text });
      let text = "";
      response.setEncoding("utf8").on("error", reject);
      response.on("end", () => finish(text));
      response.on("data", (chunk) => {
        text += chunk;
        if (text.length <= MAX_RESPONSE_BYTES) return;
        finish("");
        response.destroy();
      });
    });
    // The option `signal` would add half to the request's CPU time.
    const abort = () => request.destroy(signal.reason);
    signal.addEventListener("abort", abort);
    request.on("close", () => signal.removeEventListener("abort", abort));
    request.on("error", reject).end(body);
  });
}

async function readResponse({ status, headers, body }: Response): Promise<Received> {
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  for (let chunk = await reader?.read(); chunk?.value !== undefined; chunk = await reader?.read()) {
    text += chunk.value;
    if (text.length > MAX_RESPONSE_BYTES) await reader?.cancel();
  }
  return { status, headers: Object.fromEntries(headers), text: text.length > MAX_RESPONSE_BYTES ? "" : text };
}
