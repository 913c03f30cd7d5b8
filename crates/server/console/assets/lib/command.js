// Builds the shell command that is equivalent to an action.

import { toJson } from "./api.js";
import { session } from "./session.js";

const DEFAULT_URL = "http://127.0.0.1:8080";

/** Quotes a word for a POSIX shell. @param {unknown} word */
export function quote(word) {
  const text = String(word);
  return /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}

/** Builds a `tollgate` command. Arrays are flattened; false, null and undefined are skipped. @param {unknown[]} words */
export function command(...words) {
  const given = words.flat(Infinity).filter((word) => word != null && word !== false);
  if (location.origin !== DEFAULT_URL) {
    given.splice(given.includes("--") ? given.indexOf("--") : given.length, 0, "--url", location.origin);
  }
  return ["tollgate", ...given].map(quote).join(" ");
}

/** Returns the words of an option, or none for an empty value. @param {string} flag @param {unknown} value @returns {string[]} */
export function option(flag, value) {
  if (Array.isArray(value)) return value.flatMap((item) => option(flag, item));
  if (value == null || value === "" || value === false) return [];
  if (value === true) return [flag];
  return String(value).startsWith("-") ? [`${flag}=${value}`] : [flag, String(value)];
}

/** @param {string} method @param {string} path @param {unknown} [body] */
export function curl(method, path, body) {
  const lines = [`curl ${method === "GET" ? "" : `-X ${method} `}${quote(location.origin + path)}`];
  if (session.signed_in) lines.push('-H "Authorization: Bearer $TOLLGATE_TOKEN"');
  if (body != null) lines.push("-H 'Content-Type: application/json'", `-d ${quote(toJson(body))}`);
  return lines.join(" \\\n  ");
}
