import { type Discovery, fetchMembers, selectMembers } from "./discovery.js";
import { ProtocolError, RejectedError, UnavailableError, UsageError } from "./errors.js";
import { exchange, type Outcome } from "./exchange.js";
import type { Message } from "./transport.js";

/** More addresses than a cluster has nodes. */
const MAX_NODES = 256;
/** The mean delay between two rounds of 503 responses. An election takes ten to thirty times as long. */
const BACKOFF_MS = 100;
/** The time between two discoveries while there are calls. */
const DISCOVERY_INTERVAL_MS = 10_000;

export interface Route {
  path: string;
  /** A field that every result of the route has. */
  field: string;
  /** Whether the call may be sent again when its outcome is unknown. */
  isRepeatable: boolean;
}

export type Answer = Extract<Outcome, { kind: "answered" }>;

/**
 * The addresses of a cluster. Calls go to one node until it fails.
 *
 * They move to a discovered address only when a configured one stops responding. Behind a load balancer, the nodes' own
 * addresses may be unreachable, so a 503 is no reason to try them.
 */
export class Nodes {
  private readonly configured: string[];
  private discovered: Discovery = { urls: [], region: undefined };
  private nextDiscoveryMs: number;
  private current: string;

  constructor(urls: string | readonly string[], discovers: boolean) {
    const list = typeof urls === "string" ? urls.split(",") : urls;
    if (!Array.isArray(list) || list.length === 0 || list.length > MAX_NODES) {
      throw new UsageError(`url must name 1 to ${MAX_NODES} nodes`);
    }
    this.configured = [...new Set(list.map(baseUrl))];
    this.current = this.configured[0] as string;
    this.nextDiscoveryMs = discovers ? 0 : Number.POSITIVE_INFINITY;
  }

  get size(): number {
    return this.configured.length + this.discovered.urls.length;
  }

  /** Tries the nodes in turn until one answers, a retry is unsafe or useless, or the message's signal aborts. */
  async send(route: Route, message: Message): Promise<Answer> {
    for (;;) {
      let last: Exclude<Outcome, Answer> | undefined;
      let isServing = false;
      let skipsDiscovered = false;

      for (const url of this.from(this.current)) {
        const isConfigured = this.configured.includes(url);
        if (skipsDiscovered && !isConfigured) continue;
        const outcome = await this.attempt(url, route, message);
        if (outcome.kind === "answered") {
          // Another node may still have a quorum.
          if ("degraded" in outcome.body && outcome.body.degraded) this.leave(url, false);
          this.discoverIfDue(url, message.headers);
          return outcome;
        }

        last = outcome;
        // Unlike the deadline, a cancellation says nothing about the node.
        this.leave(url, last.kind === "unreachable" || message.signal.reason instanceof UnavailableError);
        const maybeCharged = last.kind === "unknown" && !route.isRepeatable;
        if (message.signal.aborted || maybeCharged) {
          const reason = message.signal.aborted ? "no response before the deadline" : last.reason;
          throw new UnavailableError(reason, { maybeCharged: last.kind === "unknown", cause: last.cause });
        }
        isServing ||= last.kind === "unserved";
        skipsDiscovered ||= isServing && isConfigured;
      }

      // Only a 503 shows that the cluster is there, and is worth waiting for.
      if (isServing) await pause(BACKOFF_MS * (0.5 + Math.random()), message.signal);
      if (last !== undefined && (!isServing || message.signal.aborted)) {
        throw new UnavailableError(last.reason, { maybeCharged: last.kind === "unknown", cause: last.cause });
      }
    }
  }

  /** A discovered address may be missing from the node's certificate, or may now belong to another service. */
  private async attempt(url: string, route: Route, message: Message): Promise<Outcome> {
    try {
      return await exchange(url + route.path, message, route.field);
    } catch (error) {
      if (this.configured.includes(url)) throw error;
      if (error instanceof ProtocolError) return { kind: "unreachable", reason: error.message, cause: error };
      if (error instanceof RejectedError && error.problem.status === 401) this.leave(url, true);
      throw error;
    }
  }

  /** Returns all addresses in the order to try them, starting at `url` if it is still one. */
  private from(url: string): string[] {
    const all = [...this.configured, ...this.discovered.urls];
    const start = Math.max(all.indexOf(url), 0);
    return [...all.slice(start), ...all.slice(0, start)];
  }

  private leave(url: string, isDown: boolean): void {
    if (this.current !== url) return;
    const staysConfigured = !isDown && this.configured.includes(url);
    this.current =
      this.from(url).find((next) => next !== url && (!staysConfigured || this.configured.includes(next))) ?? url;
  }

  /** No call waits for a discovery. If it fails, the known addresses stay. */
  private discoverIfDue(url: string, headers: Record<string, string>): void {
    if (performance.now() < this.nextDiscoveryMs) return;
    this.nextDiscoveryMs = performance.now() + DISCOVERY_INTERVAL_MS;
    void fetchMembers(url, headers).then((members) => {
      if (members === undefined) return;
      this.discovered = selectMembers(members.slice(0, MAX_NODES), this.configured, this.discovered.region);
      this.current = this.from(this.current)[0] as string;
    });
  }
}

/** The error omits the address, which may hold a password. */
function baseUrl(text: string, index: number): string {
  const url = /^\s*https?:\/\//i.test(text) && URL.canParse(text) ? new URL(text) : undefined;
  if (url === undefined || url.username || url.password || url.search || url.hash) {
    throw new UsageError(`url ${index + 1} must look like http://host:8080, without credentials or a query`);
  }
  return url.origin + url.pathname.replace(/\/$/, "");
}

function pause(delayMs: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, delayMs);
    signal.addEventListener("abort", end);
  });
}
