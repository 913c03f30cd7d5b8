import { UnavailableError, UsageError } from "./errors.js";
import { exchange, type Message, type Outcome } from "./exchange.js";

/** More addresses than a cluster has nodes. */
const MAX_NODES = 256;
/** The mean delay between two rounds of 503 responses. An election takes ten to thirty times as long. */
const BACKOFF_MS = 100;

export interface Route {
  path: string;
  /** A field that every result of the route has. */
  field: string;
  /** Whether the call may be sent again when its outcome is unknown. */
  isRepeatable: boolean;
}

export type Answer = Extract<Outcome, { kind: "answered" }>;

/** The addresses of a cluster. Calls go to one node until it fails. */
export class Nodes {
  private readonly urls: string[];
  private current = 0;

  constructor(urls: string | readonly string[]) {
    const list = typeof urls === "string" ? urls.split(",") : urls;
    if (!Array.isArray(list) || list.length === 0 || list.length > MAX_NODES) {
      throw new UsageError(`url must name 1 to ${MAX_NODES} nodes`);
    }
    this.urls = list.map(baseUrl);
  }

  /** Tries the nodes in turn until one answers, a retry is unsafe or useless, or the message's signal aborts. */
  async send(route: Route, message: Message): Promise<Answer> {
    for (;;) {
      const first = this.current;
      let last: Exclude<Outcome, Answer> | undefined;
      let isServing = false;

      for (let step = 0; step < this.urls.length; step++) {
        const index = (first + step) % this.urls.length;
        const outcome = await exchange(this.urls[index] + route.path, message, route.field);
        if (outcome.kind === "answered") {
          // Another node may still have a quorum.
          if ("degraded" in outcome.body && outcome.body.degraded) this.leave(index);
          return outcome;
        }

        last = outcome;
        this.leave(index);
        const maybeCharged = last.kind === "unknown" && !route.isRepeatable;
        if (message.signal.aborted || maybeCharged) {
          const reason = message.signal.aborted ? "no response before the deadline" : last.reason;
          throw new UnavailableError(reason, { maybeCharged: last.kind === "unknown", cause: last.cause });
        }
        isServing ||= last.kind === "unserved";
      }

      // Only a 503 shows that the cluster is there, and is worth waiting for.
      if (isServing) await pause(BACKOFF_MS * (0.5 + Math.random()), message.signal);
      if (last !== undefined && (!isServing || message.signal.aborted)) {
        throw new UnavailableError(last.reason, { maybeCharged: last.kind === "unknown", cause: last.cause });
      }
    }
  }

  private leave(index: number): void {
    if (this.current === index) this.current = (index + 1) % this.urls.length;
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
