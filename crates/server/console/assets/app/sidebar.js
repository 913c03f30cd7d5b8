// The navigation, the connection status and the account controls.

import { api } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { restartAt, session } from "../lib/session.js";
import { href } from "../lib/url.js";
import { button, whileBusy } from "../ui/button.js";
import { icon } from "../ui/icon.js";
import { userText } from "../ui/layout.js";
import { signInHref } from "../ui/states.js";
import { toast } from "../ui/toast.js";
import { problemOf } from "./banner.js";
import { onLive } from "./live.js";
import { SECTIONS, currentPage, sectionOf } from "./sections.js";

/** @typedef {import("./live.js").LiveState} LiveState */

const ICON_BUTTON = /** @type {const} */ ({ kind: "ghost", iconOnly: true, small: true });

/** @param {HTMLElement} el */
export function mountSidebar(el) {
  /** @type {LiveState} */
  let state = { link: "connecting" };
  let isExpanded = false;
  const jump = () => whileBusy(el, async () => (await import("./jump.js")).openJump());

  function draw(expand = isExpanded) {
    isExpanded = expand;
    const toggle = { "aria-label": "Menu", "aria-expanded": expand, onclick: () => draw(!expand) };
    const shortcut = h("kbd", { "aria-hidden": true }, navigator.userAgent.includes("Mac") ? "⌘K" : "Ctrl K");
    update(
      el,
      h("button.button.ghost.icon-only.nav-toggle", toggle, icon(expand ? "x" : "menu")),
      h(
        "div.nav-panel",
        h("button.button.nav-jump", { onclick: jump }, icon("search"), "Jump to…", shortcut),
        h(
          "nav",
          { "aria-label": "Pages" },
          SECTIONS.map((section) => entry(section, state)),
        ),
        h("div.nav-footer", connection(state), account()),
      ),
    );
  }

  onLive((next) => {
    state = next;
    draw();
  });
  for (const type of ["popstate", "console:navigate"]) addEventListener(type, () => draw(false));
  for (const type of ["console:theme", "console:session", "console:query"]) addEventListener(type, () => draw());
  addEventListener("keydown", (event) => {
    if (event.key !== "k" || !(event.ctrlKey || event.metaKey) || document.querySelector("dialog[open]")) return;
    event.preventDefault();
    jump();
  });
}

/** @param {import("./sections.js").Section} section @param {LiveState} state */
function entry(section, { link, overview }) {
  const isLocked = !section.isUsable();
  const firing = section.page === "alerts" && link === "live" && overview?.alerts_firing;
  const attributes = {
    href: href(section.page),
    title: isLocked ? "Requires other permissions" : firing > 0 && `${firing} firing`,
    "aria-current": section === sectionOf(currentPage()) ? "page" : null,
  };
  const mark = isLocked ? icon("lock") : firing > 0 && h("span.badge.bad", { "aria-hidden": true }, firing);
  return [
    section.heading && h("p", section.heading),
    h("a", attributes, icon(section.icon), h("span", section.title), mark),
  ];
}

/** @param {LiveState} state */
function connection(state) {
  const tone = state.link === "connecting" ? "neutral" : (problemOf(state)?.tone ?? "good");
  const node = state.overview?.node ?? session.node;
  const live = tone === "good" ? "Live" : "Degraded";
  const text = { connecting: "Connecting", live, lost: "Offline" }[state.link];
  return h(
    "div",
    h(`span.dot.${tone}`),
    h("span.clip", text, node != null && ` · node ${node}`),
    session.version && h("span", `v${session.version}`),
  );
}

function account() {
  const isDark = document.documentElement.dataset.theme === "dark";
  const switchTheme = () => dispatchEvent(new Event("console:switch-theme"));
  const signOut = () =>
    api.delete("/v1/session").then(
      () => restartAt(href("")),
      (error) => toast(error.message, "bad"),
    );
  return h(
    "div",
    session.signed_in ? userText(session.name || "Signed in") : h("a.clip", { href: signInHref() }, "Use a token"),
    button(`Switch to the ${isDark ? "light" : "dark"} theme`, {
      ...ICON_BUTTON,
      icon: isDark ? "sun" : "moon",
      onclick: switchTheme,
    }),
    session.signed_in && button("Sign out", { ...ICON_BUTTON, icon: "logout", onclick: signOut }),
  );
}
