// Buttons and action menus. An unavailable action stays focusable, so that it can state the reason.

import { h } from "../lib/dom.js";
import { whyNot } from "../lib/session.js";
import { icon } from "./icon.js";
import { toast } from "./toast.js";

/**
 * @typedef {object} ButtonOptions
 * @property {(event: MouseEvent) => unknown} [onclick] The button is busy until a returned promise settles.
 * @property {"primary" | "danger" | "ghost"} [kind]
 * @property {string} [icon]
 * @property {boolean} [iconOnly]
 * @property {boolean} [small]
 * @property {string | string[]} [scope] The scope that the action requires.
 * @property {string | false | null} [disabled] Why the action is unavailable.
 * @property {string} [href]
 * @property {string | boolean} [download]
 * @property {boolean} [submit]
 */
/** @typedef {{label: string, run: () => unknown, danger?: boolean} & Pick<ButtonOptions, "scope" | "disabled">} MenuItem */
/** @typedef {(MenuItem | false | null | undefined)[]} MenuItems */

/** @param {string} label @param {ButtonOptions} [options] */
export function button(label, options = {}) {
  const { href, download, iconOnly } = options;
  const reason = whyNot(options.scope) || options.disabled;
  const isLink = href && !reason;
  const attributes = {
    ...(isLink ? { href, download } : { type: options.submit ? "submit" : "button" }),
    class: [options.kind, options.small && "small", iconOnly && "icon-only"].filter(Boolean).join(" "),
    title: reason || (iconOnly && label),
    "aria-label": iconOnly ? label : null,
    "aria-disabled": reason ? true : null,
    /** @param {MouseEvent & {currentTarget: HTMLElement}} event */
    onclick(event) {
      if (!reason) return options.onclick && whileBusy(event.currentTarget, () => options.onclick?.(event));
      event.preventDefault();
      toast(reason, "info");
    },
  };
  return h(isLink ? "a.button" : "button.button", attributes, options.icon && icon(options.icon), !iconOnly && label);
}

/** Runs an action unless the element is already running one. @param {HTMLElement} el @param {() => unknown} action */
export async function whileBusy(el, action) {
  if (el.hasAttribute("data-busy")) return;
  el.toggleAttribute("data-busy", true);
  try {
    await action();
  } catch (error) {
    toast(/** @type {Error} */ (error).message, "bad");
  } finally {
    el.removeAttribute("data-busy");
  }
}

/** @param {string} label @param {MenuItems} items */
export function menu(label, items) {
  const present = items.filter((item) => !!item);
  const el = button(label, {
    kind: "ghost",
    icon: "more",
    iconOnly: true,
    small: true,
    onclick: (event) => openMenu(/** @type {HTMLElement} */ (event.currentTarget), present),
  });
  el.setAttribute("aria-haspopup", "menu");
  el.hidden = present.length === 0;
  return el;
}

/** Returns the index that a navigation key selects, if it is one. @param {KeyboardEvent} event @param {number} index @param {number} count */
export function indexAfterKey(event, index, count) {
  const [back, forward] = [index - 1, index + 1];
  const next = { ArrowUp: back, ArrowLeft: back, ArrowDown: forward, ArrowRight: forward, Home: 0, End: -1 }[event.key];
  if (next === undefined) return undefined;
  event.preventDefault();
  return (next + count) % count;
}

/** @param {HTMLElement} anchor @param {MenuItem[]} items */
function openMenu(anchor, items) {
  const close = () => {
    el.remove();
    anchor.focus();
  };
  const entries = items.map((item, index) => {
    const reason = whyNot(item.scope) || item.disabled;
    const attributes = {
      role: "menuitem",
      class: item.danger && !reason && "text-bad",
      "aria-disabled": reason ? true : null,
      title: reason,
      onclick() {
        if (reason) return;
        close();
        whileBusy(anchor, item.run);
      },
      /** @param {KeyboardEvent} event */
      onkeydown(event) {
        if (event.key === "Tab") close();
        else el.querySelectorAll("button")[indexAfterKey(event, index, items.length) ?? index].focus();
      },
    };
    return h("button", attributes, item.label, reason && h("span.sub", { "aria-hidden": true }, reason));
  });

  const el = h("div.menu", { role: "menu", popover: "auto", "aria-label": anchor.ariaLabel }, entries);
  el.addEventListener("toggle", () => el.matches(":popover-open") || el.remove());
  anchor.closest("dialog, main")?.append(el);
  el.showPopover();

  const box = anchor.getBoundingClientRect();
  const fitsBelow = box.bottom + el.offsetHeight + 8 < innerHeight;
  el.style.top = `${scrollY + (fitsBelow ? box.bottom + 4 : box.top - el.offsetHeight - 4)}px`;
  el.style.left = `${Math.max(8, box.right - el.offsetWidth)}px`;
  entries[0].focus();
}
