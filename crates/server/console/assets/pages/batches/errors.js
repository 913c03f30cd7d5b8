// Failed messages, counted by error class.

import { fmt, h, userText } from "../../kit.js";

/** Bounds the age of a result whose changes cancel out, as when a retried message fails in another way. */
const MAX_AGE_MS = 30_000;

const TITLES = new Map([
  ["invalid", "Invalid request"],
  ["provider", "Provider error"],
  ["rate_limit", "Rate limited"],
  ["internal", "Internal error"],
]);

/** @param {string} name */
export const classTitle = (name) => TITLES.get(name) ?? fmt.words(name);

/**
 * @param {{classes: {error_class: string, count: number, example: string | null}[], complete: boolean}} summary
 * @param {(name: string) => import("../../kit.js").Child} actions Returns the buttons of a class.
 */
export function errorClasses({ classes, complete }, actions) {
  const items = classes.map(({ error_class, count, example }) =>
    h(
      "li",
      h("span.num.strong.text-bad", fmt.number(count)),
      h("div", h("div.strong", classTitle(error_class)), h("div.muted.small", userText(example ?? ""))),
      h("div.row", actions(error_class)),
    ),
  );
  return [
    h("ul.batches-errors", { "aria-label": "Errors by class" }, items),
    !complete && h("p.muted.small", "Only the oldest 100,000 are counted."),
  ];
}

/**
 * Wraps a read that scans many messages, so that it runs only if `version` has changed or its result is old.
 * @template T
 * @param {() => Promise<T>} read
 * @returns {(version: unknown) => Promise<T>}
 */
export function whenChanged(read) {
  /** @type {{version: unknown, atMs: number, value: T} | undefined} */
  let last;
  return async (version) => {
    if (!last || last.version !== version || Date.now() - last.atMs > MAX_AGE_MS)
      last = { version, value: await read(), atMs: Date.now() };
    return last.value;
  };
}
