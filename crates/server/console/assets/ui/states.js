// Notices, and the placeholders for content that is empty, loading or unavailable.

import { h, withCode } from "../lib/dom.js";
import { session } from "../lib/session.js";
import { href } from "../lib/url.js";
import { button } from "./button.js";
import { codeBlock } from "./code.js";
import { icon } from "./icon.js";

/** @typedef {import("../lib/dom.js").Child} Child */
/** @typedef {{icon?: string, title: string, text?: Child, action?: Child, command?: string}} Empty */

/** @param {import("./indicators.js").Tone} tone @param {Child} title @param {Child[]} children */
export function notice(tone, title, ...children) {
  const symbol = { good: "check", warn: "alert", bad: "alert", info: "info", neutral: "info" }[tone];
  return h(`div.notice.${tone}`, icon(symbol), h("div", h("strong", title), " ", h("div", children)));
}

/** @param {Empty} options */
export const emptyState = ({ icon: symbol = "inbox", title, text, action, command }) =>
  h(
    "div.empty",
    h("span.empty-icon", icon(symbol)),
    h("p.strong", title),
    text && h("p.muted", text),
    action && h("div.row", action),
    command && h("div.command", codeBlock(command)),
  );

export const loadingState = () =>
  h("div.skeleton", { role: "status", "aria-busy": true, "aria-label": "Loading" }, h("span"), h("span"), h("span"));

export const signInHref = () => href("signin", { next: location.pathname + location.search });

/** @param {any} error */
export function errorState({ status, message }) {
  const text = h("span.sentence", withCode(message));
  if (status === 404) return emptyState({ icon: "search", title: "Not found", text });
  if (status !== 401 && status !== 403) return emptyState({ icon: "alert", title: "Could not load this data", text });

  const [title, label] = session.signed_in
    ? ["Your token does not have access", "Use another token"]
    : ["Sign in to see this", "Sign in"];
  return emptyState({ icon: "lock", title, text, action: button(label, { href: signInHref() }) });
}
