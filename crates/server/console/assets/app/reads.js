// Shows the state of reads on the elements that display them, so that missing or stale data never looks current.

import { h, update, withCode } from "../lib/dom.js";
import * as fmt from "../lib/format.js";
import { errorState, loadingState, notice } from "../ui/states.js";

/** @typedef {{loadedAt?: number, error?: any}} Read */

/** @type {WeakMap<HTMLElement, {reads: Read[], status: HTMLElement}>} */
const tracked = new WeakMap();

/** @param {HTMLElement[]} targets */
export function trackRead(targets) {
  /** @type {Read} */
  const read = {};
  for (const target of targets) {
    if (!tracked.has(target)) tracked.set(target, { reads: [], status: h("div.read-status") });
    tracked.get(target)?.reads.push(read);
  }

  /** @param {Read} change */
  function record(change) {
    Object.assign(read, change);
    targets.forEach(draw);
  }

  record({});
  return {
    isCurrent: () => Boolean(read.loadedAt && !read.error),
    succeed: () => record({ loadedAt: Date.now(), error: undefined }),
    /** Data that is forbidden or deleted is hidden, not marked as stale. @param {any} error */
    fail: (error) => record([400, 401, 403, 404].includes(error.status) ? { error, loadedAt: undefined } : { error }),
  };
}

/** Shows the worst state among a target's reads. @param {HTMLElement} target @param {number} index */
function draw(target, index) {
  const { reads, status } = tracked.get(target) ?? {};
  if (!reads || !status) return;
  const absent = reads.filter((read) => !read.loadedAt);
  const failed = (absent.length ? absent : reads).find((read) => read.error);
  target.classList.toggle("unloaded", absent.length > 0);
  target.classList.toggle("stale", !absent.length && Boolean(failed));

  // One message is enough for several targets, but a card must not be left blank.
  const isRepeat = index > 0 && !(absent.length && target.parentElement?.closest(".card"));
  if (isRepeat || (!absent.length && !failed)) return status.remove();

  if (!failed) update(status, loadingState());
  else if (absent.length) update(status, errorState(failed.error));
  else
    update(
      status,
      notice(
        "warn",
        `Not current: last updated at ${fmt.time(failed.loadedAt)}`,
        h("span.sentence", withCode(failed.error.message)),
      ),
    );

  if (status.isConnected) return;
  if (target.matches(".page")) target.insertBefore(status, target.children[1] ?? null);
  else target.before(status);
}
