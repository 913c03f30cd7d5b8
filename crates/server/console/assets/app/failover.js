// Continues on another member when the node that served the page is lost.

import { session } from "../lib/session.js";

/** The URL fragment that makes the sign-in page explain a failover. */
export const MOVED = "#moved";

const PROBE_MS = 2000;

/** @param {{hostname: string}} address */
const isLoopback = ({ hostname }) => hostname === "localhost" || hostname === "127.0.0.1";

/**
 * Returns the current page's URL on each other member. There are none behind a load balancer, which selects another
 * node itself.
 * @param {{node: number, members: {id: number, url: string | null}[]} | undefined} overview
 */
export function alternatives(overview) {
  const members = (overview?.members ?? []).flatMap(({ id, url: origin }) => {
    if (!origin || !/^https?:/.test(origin) || !URL.canParse(origin)) return [];
    const url = Object.assign(new URL(origin), { pathname: location.pathname, search: location.search });
    // The session cookie belongs to a host name.
    if (isLoopback(url) && isLoopback(location)) url.hostname = location.hostname;
    else if (session.signed_in && url.hostname !== location.hostname) url.hash = MOVED;
    return { id, origin, url };
  });
  const others = members.filter(({ url }) => url.origin !== location.origin);
  return others.length < members.length ? others : [];
}

/** @param {Parameters<typeof alternatives>[0]} overview @param {AbortSignal} signal Aborted when the node recovers. */
export function failOver(overview, signal) {
  /** @param {{origin: string, url: URL}} member */
  async function probe({ origin, url }) {
    await fetch(new URL("/health", origin), {
      mode: "no-cors",
      cache: "no-store",
      signal: AbortSignal.timeout(PROBE_MS),
    });
    return url;
  }

  async function attempt() {
    if (document.hidden) return;
    const url = await Promise.any(alternatives(overview).map(probe)).catch(() => undefined);
    // An open dialog may hold unsaved input, or a secret that is shown only once.
    if (!url || signal.aborted || document.querySelector("dialog[open]")) return;
    clearInterval(timer);
    location.replace(url);
  }

  const timer = setInterval(attempt, PROBE_MS);
  signal.addEventListener("abort", () => clearInterval(timer));
}
