// Transient confirmations and errors.

import { h, withCode } from "../lib/dom.js";
import { icon } from "./icon.js";

const MAX_TOASTS = 3;

/** @param {string} text @param {string} [tone] */
export function toast(text, tone = "good") {
  const el = h(
    `div.toast.${tone}`,
    icon(tone === "good" ? "check" : tone === "bad" ? "alert" : "info"),
    h("span", withCode(text)),
  );
  const region = /** @type {HTMLElement} */ (document.getElementById("toasts"));
  region.append(el);
  if (region.childElementCount > MAX_TOASTS) region.firstElementChild?.remove();

  // Reopening the popover raises it above any dialog.
  region.togglePopover(false);
  region.togglePopover(true);
  setTimeout(() => el.remove(), tone === "bad" ? 10_000 : 5000);
}
