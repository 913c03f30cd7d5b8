// Saves and deletes limits. A change fails if the limit was edited after it was read.

import { actionDialog, api, command, href, navigate, quote, route, toJson } from "../../kit.js";
import { totalBan } from "./bans.js";

/** @param {string} name @returns {Promise<{limit: any, version: string}>} */
export async function readLimit(name) {
  const { data, headers } = await api.send("GET", route`/v1/limits/${name}`);
  // A proxy that compresses the response marks its entity tag as weak.
  return { limit: data, version: headers.get("ETag")?.replace(/^W\//, "") ?? "*" };
}

/**
 * Replaces a version of a limit, or creates the limit. Unless it is forced, a change that resets the usage gets 409.
 * @param {any} limit @param {string} [version]
 */
export const saveLimit = (limit, version, isForced = false) =>
  api.put(route`/v1/limits/${limit.name}`, limit, {
    params: { replace: true },
    headers: version ? { "If-Match": version, "Tollgate-Keep-Usage": String(!isForced) } : { "If-None-Match": "*" },
  });

/** Formats JSON with spaces, so that it wraps between fields. @param {any} limit */
const oneLine = (limit) => toJson(limit, 1).replace(/,\n */g, ", ").replace(/\n */g, "");

/** Pipes a limit into a command. Unlike `printf`, some shells' `echo` alters backslashes. @param {any} limit @param {string} target */
export const piped = (limit, target) => `printf %s ${quote(oneLine(limit))} \\\n  | ${target}`;

/** Without `--replace`, `limits put` can keep the fields that the definition omits. @param {any} limit @param {boolean} [exists] */
export const saveCommand = (limit, exists, isForced = false) =>
  piped(limit, command("limits", "put", "-", exists && "--replace", isForced && "--force"));

/** @param {{replaces?: string[]}} limit @param {string} effect */
const onReplaced = ({ replaces = [] }, effect) =>
  replaces.length ? ` The limits that it replaces (${replaces.join(", ")}) ${effect}.` : "";

/** @param {string} name */
export const whyReadOnly = (name) =>
  name.startsWith("provider/") ? "Change this limit in its provider's settings." : "";

/** @param {string} name @param {boolean} shadow */
async function setShadow(name, shadow) {
  const { limit, version } = await readLimit(name);
  const ban = !shadow && (await totalBan({ ...limit, shadow }));
  const effect = ban || "Requests over the limit are denied from the next decision.";
  actionDialog({
    title: shadow ? `Switch ${name} to shadow mode?` : `Enforce ${name}?`,
    text: shadow
      ? `The limit keeps counting, but stops denying requests.${onReplaced(limit, "are enforced again")}`
      : `${effect}${onReplaced(limit, "stop applying to its requests")}`,
    submit: shadow ? "Switch to shadow" : ban ? "Ban all traffic" : "Enforce",
    danger: Boolean(ban),
    command: () => saveCommand({ ...limit, shadow }, true),
    run: () => saveLimit({ ...limit, shadow }, version),
    done: shadow ? "Limit is in shadow mode" : "Limit is enforced",
  });
}

/** @param {any} limit @param {() => unknown} [after] */
function remove(limit, after) {
  const { name, source } = limit;
  const inFile = source === "file" ? " It stays deleted until you edit it in the configuration file." : "";
  actionDialog({
    title: `Delete ${name}?`,
    text: `The limit stops applying, and the usage of all its buckets is lost.${onReplaced(limit, "apply again")}${inFile}`,
    submit: "Delete limit",
    danger: true,
    command: () => command("limits", "delete", name.startsWith("-") && "--", name),
    run: () => api.delete(route`/v1/limits/${name}`),
    done: "Limit deleted",
    after,
  });
}

/** @param {any} limit @param {() => unknown} [onDeleted] */
export function limitActions(limit, onDeleted) {
  const { name, shadow } = limit;
  return [
    { label: "Edit", run: () => navigate(href("limit", { name, edit: 1 })) },
    { label: "Duplicate", run: () => navigate(href("limit", { copy: name })) },
    { label: shadow ? "Enforce" : "Switch to shadow", run: () => setShadow(name, !shadow) },
    { label: "Delete", danger: true, run: () => remove(limit, onDeleted) },
  ].map((item) => ({ ...item, scope: "admin", disabled: whyReadOnly(name) }));
}
