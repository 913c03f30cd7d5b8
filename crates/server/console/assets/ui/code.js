// Text to copy: code, commands and secrets.

import { h } from "../lib/dom.js";
import { button } from "./button.js";
import { toast } from "./toast.js";

/** @param {string} text */
export const copyButton = (text, label = "Copy") =>
  button(label, { kind: "ghost", icon: "copy", iconOnly: true, small: true, onclick: () => copy(text) });

/** @param {string} text @param {{title?: string}} [options] */
export const codeBlock = (text, { title } = {}) =>
  h(
    "div.code",
    title && h("div.code-title", title),
    h("pre", { tabindex: 0 }, h("code", withUnbrokenFlags(text))),
    copyButton(text),
  );

/** @param {string} text */
export const commandBlock = (text) => h("div.command", codeBlock(text, { title: "Equivalent command" }));

/** @param {string} text */
export const secret = (text) =>
  h("div.secret", codeBlock(text, { title: "Copy this secret and store it safely. It is shown only once." }));

/** Prevents a line break after the hyphens of a flag. @param {string} text */
const withUnbrokenFlags = (text) =>
  String(text)
    .split(/(--[a-z-]{1,24})/)
    .map((part, index) => (index % 2 ? h("span.nowrap", part) : part));

/** @param {string} text */
async function copy(text) {
  if (navigator.clipboard) {
    await navigator.clipboard.writeText(text);
  } else {
    // The Clipboard API is unavailable over plain HTTP, except on loopback.
    const focused = /** @type {HTMLElement} */ (document.activeElement);
    const area = h("textarea", { class: "sr-only" }, text);
    (document.querySelector("dialog[open]") ?? document.body).append(area);
    area.select();
    const copied = document.execCommand("copy");
    area.remove();
    focused.focus();
    if (!copied) throw new Error("The browser blocked copying. Select the text instead.");
  }
  toast("Copied");
}
