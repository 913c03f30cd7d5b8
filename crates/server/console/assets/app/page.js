// The context that a page renders into. Everything that the page starts through it stops when the user leaves.

import { toNodes } from "../lib/dom.js";
import { onLive } from "./live.js";
import { trackRead } from "./reads.js";

/** @typedef {import("../lib/dom.js").Child} Child */
/** @typedef {ReturnType<typeof createPage>} Page */
/**
 * @typedef {object} PollOptions
 * @property {number} [every] Milliseconds between reads. With 0, only failed reads repeat.
 * @property {Child} [into] The elements that show the data. Defaults to the whole page.
 * @property {(error: any) => unknown} [onError] Returns true if the page shows the error itself.
 */

const INTERVAL_MS = 2000;

/** @param {HTMLElement} root @param {AbortSignal} signal */
export function createPage(root, signal) {
  return {
    signal,
    /** @param {Child[]} children */
    append: (...children) => root.append(...toNodes(children)),
    /** @param {() => unknown} listener */
    onLeave: (listener) => signal.addEventListener("abort", listener),
    /** @param {() => unknown} listener */
    onQuery: (listener) => addEventListener("console:query", () => listener(), { signal }),
    refresh: () => void dispatchEvent(new Event("console:changed")),
    /** @param {(overview: any) => unknown} listener */
    live: (listener) => onLive(({ link, overview }) => link === "live" && overview && listener(overview), signal),
    /**
     * @template Data
     * @param {() => Data | Promise<Data>} load
     * @param {(data: Data) => unknown} show
     * @param {PollOptions} [options]
     */
    poll: (load, show, options) => poll(load, show, { ...options, into: options?.into ?? root }, signal),
  };
}

/** @param {() => unknown} load @param {(data: any) => unknown} show @param {PollOptions} options @param {AbortSignal} signal */
function poll(load, show, { every = INTERVAL_MS, into, onError }, signal) {
  const read = trackRead(/** @type {HTMLElement[]} */ (toNodes([into])));
  let latest = 0;
  let timer = 0;

  /** @param {number} delayMs */
  function schedule(delayMs) {
    if (delayMs) timer = window.setTimeout(() => document.hidden || refresh(), delayMs);
  }

  async function refresh() {
    clearTimeout(timer);
    if (signal.aborted) return;
    const attempt = ++latest;
    const [result] = await Promise.allSettled([Promise.resolve().then(load)]);
    if (signal.aborted || attempt !== latest) return;

    if (result.status === "fulfilled") {
      schedule(every);
      read.succeed();
      show(result.value);
      return;
    }

    // Repeating an unauthorized request would count toward the limit on failed sign-ins.
    const { status } = result.reason;
    if (status !== 401 && status !== 403) schedule(status >= 400 && status < 429 ? every : INTERVAL_MS);
    if (onError?.(result.reason) === true) read.succeed();
    else read.fail(result.reason);
  }

  addEventListener("console:changed", refresh, { signal });
  document.addEventListener("visibilitychange", () => document.hidden || (read.isCurrent() && !every) || refresh(), {
    signal,
  });
  refresh();
  return { refresh };
}
