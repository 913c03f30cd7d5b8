/** Learns the addresses of a cluster's other nodes. */

import { exchange } from "./exchange.js";

/** Needs only the scope `acquire`. */
const PATH = "/v1/cluster?routing=true";
/** Bounds how long a discovery can delay the end of a program. */
const DEADLINE_MS = 2_000;
/** Loopback and unspecified addresses, as `URL` writes them. */
const LOCAL_HOST = /^((.*\.)?localhost\.?|127\.[\d.]+|0\.0\.0\.0|\[::1?\]|\[::ffff:7f..:.*\])$/;

interface Member {
  http?: string | null;
  duty?: string;
  region?: string;
}

/** What one node reports about its cluster. */
export interface Discovery {
  urls: string[];
  /** The last known region of the first configured address. */
  region: string | undefined;
}

/** Returns the members that `url` reports, or `undefined` if it gives no current list. It never rejects. */
export async function fetchMembers(url: string, headers: Record<string, string>): Promise<Member[] | undefined> {
  const message = { headers, signal: AbortSignal.timeout(DEADLINE_MS) };
  const outcome = await exchange(url + PATH, message, "nodes").catch(() => undefined);
  const { ready, nodes } = (outcome?.kind === "answered" ? outcome.body : {}) as { ready?: unknown; nodes?: unknown };
  return ready === true && Array.isArray(nodes) ? nodes.map(Object) : undefined;
}

/**
 * Selects the members that can take the place of the `configured` addresses.
 *
 * A request counts in the region that receives it, so only those in the region of the first address qualify. If there
 * are several regions and that one is unknown, none does.
 */
export function selectMembers(members: Member[], configured: string[], knownRegion: string | undefined): Discovery {
  const first = members.find((member) => urlOf(member, configured) === configured[0]);
  const region = first === undefined ? knownRegion : first.region;
  const hasOneRegion = new Set(members.flatMap((member) => member.region ?? [])).size <= 1;
  const isNear = (member: Member) => hasOneRegion || (region !== undefined && member.region === region);

  const staying = members.filter((member) => isNear(member) && member.duty !== "leaving");
  const urls = staying.flatMap((member) => urlOf(member, configured) ?? []);
  return { urls: [...new Set(urls)].filter((url) => !configured.includes(url)), region };
}

/**
 * A node in a container may advertise `127.0.0.1:8080`. On another host, that address belongs to a different service,
 * which must not receive the token.
 */
function urlOf({ http }: Member, configured: string[]): string | undefined {
  // Either all nodes of a cluster use TLS or none do.
  const url = `${configured[0]?.split(":")[0]}://${http}`;
  if (typeof http !== "string" || !URL.canParse(url)) return undefined;
  const isLocal = (each: string) => LOCAL_HOST.test(new URL(each).hostname);
  return isLocal(url) && !configured.some(isLocal) ? undefined : new URL(url).origin;
}
