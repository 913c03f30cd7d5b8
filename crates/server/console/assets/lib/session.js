// The caller's identity and scopes. The server enforces them; the console only explains them.

import { api } from "./api.js";

const otherTabs = new BroadcastChannel("tollgate-session");

/** The response to `GET /v1/session`, loaded before any page renders. */
export const session = {
  signed_in: false,
  name: "",
  scopes: /** @type {string[]} */ ([]),
  token_id: "",
  prefix: "",
  prefixes: /** @type {string[]} */ ([]),
  labels: /** @type {Record<string, string>} */ ({}),
  bound: false,
  node: /** @type {any} */ (null),
  version: "",
};

/** Returns whether the caller has one of the scopes. @param {string | string[]} scope */
export const can = (scope) => [scope].flat().some((name) => session.scopes.includes(name));

/** Returns why the caller lacks a scope, or an empty string. @param {string | string[]} [scope] */
export function whyNot(scope) {
  if (!scope || can(scope)) return "";
  return `${session.signed_in ? "Requires" : "Sign in with"} a token with the ${[scope].flat().join(" or ")} scope.`;
}

/** Returns whether the caller may read cluster-wide metrics. */
export const canReadCluster = () => can("read") && !session.bound;

export async function loadSession() {
  Object.assign(session, await api.get("/v1/session"));
  dispatchEvent(new Event("console:session"));
}

/** Loads a page after the cookie changed, and notifies the other tabs. @param {string} url */
export function restartAt(url) {
  otherTabs.postMessage("changed");
  location.assign(url);
}

/** Reloads the page when its session ends or is replaced, which discards the previous caller's data. */
export function watchSession() {
  let isChecking = false;

  async function check() {
    if (isChecking) return;
    isChecking = true;
    do await new Promise((resolve) => setTimeout(resolve, 250));
    while (hasDialog());

    const current = await api.get("/v1/session").catch(() => session);
    isChecking = false;
    if (identity(current) !== identity(session) && !hasDialog()) location.reload();
  }

  // On a node that allows anonymous reads, an expired session causes no 401.
  setInterval(() => session.signed_in && !document.hidden && check(), 15_000);
  otherTabs.onmessage = check;
  addEventListener("console:unauthorized", check);
  addEventListener("pageshow", (event) => event.persisted && check());
}

/** An open dialog may hold a secret that is shown only once. */
const hasDialog = () => document.querySelector("dialog[open]") !== null;

/** @param {typeof session} caller */
const identity = ({ signed_in, token_id, scopes }) => String([signed_in, token_id, scopes]);
