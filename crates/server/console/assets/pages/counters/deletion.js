// The dialog that deletes a counter.

import { actionDialog, api, command, facts, labelPairs, option, route, withParams } from "../../kit.js";
import { nameOf, spaceOf, valueOf } from "./describe.js";

/** @typedef {{id?: string, name?: string, endpoint?: string, database?: number, prefix?: string, labels?: Record<string, string>}} Selector */

/** An empty label is part of a counter's name, so the query must keep it. @param {Selector} selector */
export function pathOf({ labels = {}, ...rest }) {
  const pairs = Object.entries(labels).map(([name, value]) => route`&label.${name}=${value}`);
  return withParams("/v1/counter", rest) + pairs.join("");
}

/** @param {string} action @param {Selector} selector */
export function commandOf(action, { id, name, endpoint, database, prefix, labels }) {
  const space = [option("--database", database), option("--prefix", prefix), option("--label", labelPairs(labels))];
  return command("counters", action, option("--id", id), option("--endpoint", endpoint), space, name && ["--", name]);
}

/** @param {import("./describe.js").Counter} counter @param {Selector} selector @param {() => unknown} [after] */
export function deleteCounter(counter, selector, after) {
  actionDialog({
    title: "Delete this counter?",
    text: "Its caller starts again from zero, and gets the whole limit immediately.",
    fields: [
      facts([
        ["Counter", nameOf(counter)],
        ["Key space", spaceOf(counter)],
        ["Value", valueOf(counter)],
      ]),
    ],
    submit: "Delete counter",
    danger: true,
    command: () => commandOf("delete", selector),
    run: () => api.delete(pathOf(selector)),
    done: "Counter deleted",
    after,
  });
}
