// Describes an audit log entry in words.
import { dialog, facts, fmt, h, labelPairs, toJson } from "../../kit.js";

/** Titles for the actions whose names do not explain them. */
const TITLES = new Map([
  ["answers_invalidated", "Response cache cleared"],
  ["bucket_set", "Bucket usage set"],
  ["mode_chosen", "Mode overridden"],
  ["node_undrained", "Node resumed"],
  ["upgrade_finalized", "Upgrade finalized"],
  ["sizes_adapt", "Batch sizes unfrozen"],
  ["sizes_frozen", "Batch sizes frozen"],
]);

/** @param {any} entry */
export const actionOf = ({ action }) => TITLES.get(action) ?? fmt.words(action);

/** A token's subject is its ID, but its name is more useful. @param {any} entry @returns {string} */
export const subjectOf = ({ action, subject, before, after }) =>
  (action.startsWith("token_") && (after ?? before)?.name) || subject || "–";

/** Names the bucket that an entry reset, corrected or granted credits to. @param {any} entry */
export function bucketOf({ action, after }) {
  if (!/^(bucket_|credits_granted$)/.test(action)) return "";
  const key = labelPairs(after.labels).join(", ") || "Shared bucket";
  return after.prefix === "app" ? key : `${after.prefix}: ${key}`;
}

/** @type {WeakMap<object, string>} */
const searchTexts = new WeakMap();

/** Returns the values of an entry, for the filter. It runs on up to 10,000 entries at each keystroke. @param {any} entry */
export function searchText(entry) {
  if (!searchTexts.has(entry)) {
    const values = [entry.before, entry.after].flatMap((state) => Object.values(state ?? {}).map(inWords));
    searchTexts.set(entry, [entry.subject, entry.address, ...values].join(" "));
  }
  return searchTexts.get(entry) ?? "";
}

/** Returns the fields that an entry changed, as text. @param {any} entry */
export function changesOf({ before, after }) {
  const names = Object.keys({ ...before, ...after }).filter(
    (name) => toJson(before?.[name] ?? null) !== toJson(after?.[name] ?? null),
  );
  return names.map((name) => {
    const isTime = ["from_ms", "until_ms", "taken_ms"].includes(name);
    const format = isTime ? fmt.dateTime : inWords;
    const field = fmt.words(isTime ? name.replace("_ms", "") : name);
    return { field, before: format(before?.[name]), after: format(after?.[name]) };
  });
}

/** @param {any} value @returns {string} */
function inWords(value) {
  if (value == null) return "unset";
  if (typeof value !== "object") return String(value);
  if (Array.isArray(value)) return value.map(inWords).join(", ") || "none";
  return (
    Object.entries(value)
      .map(([name, part]) => `${name}=${inWords(part)}`)
      .join("; ") || "none"
  );
}

/** @param {any} entry */
export function showEntry(entry) {
  /** @type {[string, string][]} */
  const changes = changesOf(entry).map(({ field, before, after }) => [
    field,
    [entry.before && before, entry.after && after].filter(Boolean).join(" → "),
  ]);
  dialog(
    { title: actionOf(entry), text: `Entry ${entry.number}, ${fmt.dateTime(entry.at_ms)}` },
    facts([
      entry.subject && ["Subject", h("bdi", entry.subject)],
      ["By", h("bdi", entry.by)],
      entry.address && ["Address", entry.address],
    ]),
    changes.length > 0 && [h("h3", entry.after ? "New values" : "Previous values"), facts(changes)],
  );
}
