// The connection to the node. A browser allows six HTTP/1.1 connections to an origin, so one visible tab reads the
// event stream and broadcasts it to the others. Web Locks would elect that tab, but they require HTTPS.

import { api, parseJson } from "../lib/api.js";
import { canReadCluster } from "../lib/session.js";

/**
 * @typedef {object} LiveState
 * @property {"connecting" | "live" | "lost"} link
 * @property {number} [receivedAt]
 * @property {any} [overview] The last `/v1/overview`. It is stale unless the link is live.
 * @property {any} [health] The last `/health`, for a caller who cannot read the overview.
 */

const TICK_MS = 1000;
/** A tab takes over the stream after the reading tab misses this many ticks. */
const TAKEOVER_TICKS = 3;
/** Longer than an event takes while the node waits for an unresponsive member. */
const TIMEOUT_MS = 4000;

const channel = new BroadcastChannel("tollgate-live");
const changes = new EventTarget();
const tabId = Math.random();

/** @type {LiveState} */
let state = { link: "connecting" };
/** @type {AbortController | undefined} Set while this tab is the reader. */
let reading;
let missedTicks = 0;

/** Calls a listener with the current state and after each change. @param {(state: LiveState) => unknown} listener @param {AbortSignal} [signal] */
export function onLive(listener, signal) {
  changes.addEventListener("change", () => listener(state), { signal });
  queueMicrotask(() => signal?.aborted || listener(state));
}

export function startLive() {
  channel.onmessage = ({ data }) => receive(data);
  document.addEventListener("visibilitychange", () => (document.hidden ? resign() : findReader()));
  addEventListener("pagehide", resign);
  setInterval(() => {
    missedTicks += 1;
    if (reading) broadcast();
    else takeOver();
  }, TICK_MS);
  findReader();
}

function findReader() {
  if (Date.now() - (state.receivedAt ?? Infinity) > TIMEOUT_MS) apply({ ...state, link: "connecting" });
  missedTicks = TAKEOVER_TICKS;
  channel.postMessage({ kind: "hello" });
  setTimeout(takeOver, 5 + tabId * 10);
}

function takeOver() {
  if (reading || document.hidden || missedTicks < TAKEOVER_TICKS) return;
  reading = new AbortController();
  broadcast();
  read(reading.signal);
}

function resign() {
  if (!reading) return;
  reading.abort();
  reading = undefined;
  channel.postMessage({ kind: "resigned" });
}

const broadcast = () => channel.postMessage({ kind: "state", tabId, state });

/** @param {{kind: string, tabId: number, state: LiveState}} message */
function receive(message) {
  if (document.hidden) return;
  if (message.kind !== "state") return reading ? broadcast() : message.kind === "resigned" && findReader();

  // Of two readers, the one with the lower ID continues.
  if (reading && tabId < message.tabId) return;
  reading?.abort();
  reading = undefined;
  missedTicks = 0;
  if (message.state.link !== "connecting") apply(message.state);
}

/** @param {LiveState} next */
function apply(next) {
  if (next.link === state.link && next.receivedAt === state.receivedAt) return;
  const hasRecovered = state.link === "lost" && next.link === "live";
  state = next;
  changes.dispatchEvent(new Event("change"));
  if (hasRecovered) dispatchEvent(new Event("console:changed"));
}

/** @param {AbortSignal} signal */
async function read(signal) {
  /** @param {LiveState} next */
  const publish = (next) => {
    if (signal.aborted) return;
    apply(next);
    broadcast();
  };
  const deliver = (/** @type {object} */ data) => publish({ link: "live", receivedAt: Date.now(), ...data });
  const options = { signal, timeoutMs: TIMEOUT_MS };

  // A plain request precedes each stream. It reports why a stream ended, and works through a proxy that buffers.
  while (!signal.aborted) {
    let delayMs = 2 * TICK_MS;
    try {
      if (canReadCluster()) {
        deliver({ overview: await api.get("/v1/overview", {}, options) });
        const opened = Date.now();
        await stream((overview) => deliver({ overview }), signal);
        delayMs = opened + TICK_MS - Date.now();
      } else {
        const health = await api.get("/health", {}, { ...options, allow: [503] });
        if (!health?.components) throw new Error("A proxy responded instead of the node.");
        deliver({ health });
      }
    } catch (error) {
      const { status } = /** @type {{status?: number}} */ (error);
      publish({ ...state, link: status === 401 || status === 403 ? "connecting" : "lost" });
    }
    await new Promise((resolve) => setTimeout(resolve, delayMs));
  }
}

/** Resolves when the stream ends, fails or stalls. @param {(overview: unknown) => void} deliver @param {AbortSignal} signal */
function stream(deliver, signal) {
  return new Promise((resolve) => {
    const source = new EventSource("/v1/overview");
    let watchdog = setTimeout(end, TIMEOUT_MS);

    function end() {
      source.close();
      clearTimeout(watchdog);
      signal.removeEventListener("abort", end);
      resolve(undefined);
    }

    signal.addEventListener("abort", end);
    source.onerror = end;
    source.onmessage = ({ data }) => {
      clearTimeout(watchdog);
      watchdog = setTimeout(end, TIMEOUT_MS);
      deliver(parseJson(data));
    };
  });
}
