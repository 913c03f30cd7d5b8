// Loads and renders the page that the URL names.

import { api } from "../lib/api.js";
import { loadStyles } from "../lib/assets.js";
import { h } from "../lib/dom.js";
import { session } from "../lib/session.js";
import { href, navigate } from "../lib/url.js";
import { button } from "../ui/button.js";
import { card, pageHeader } from "../ui/layout.js";
import { emptyState, errorState, signInHref } from "../ui/states.js";
import { createPage } from "./page.js";
import { currentPage, sectionOf } from "./sections.js";

/** @typedef {import("./page.js").Page} Page */

/** @param {HTMLElement} outlet */
export function startRouter(outlet) {
  let visit = new AbortController();

  /** @param {Event} [event] */
  async function show(event) {
    visit.abort();
    const { signal } = (visit = new AbortController());
    for (const dialog of document.querySelectorAll("dialog")) if (!dialog.querySelector(".secret")) dialog.close();
    if (!session.scopes.length && currentPage() !== "signin")
      history.replaceState(null, "", signInHref() + location.hash);

    const name = currentPage();
    const fallback = (/** @type {Page} */ page) => notLoaded(page, Boolean(event));
    const render = await load(name).catch(() => fallback);
    if (signal.aborted) return;

    const root = h("div.page.stack");
    document.body.dataset.page = name;
    outlet.replaceChildren(root);
    if (event) {
      scrollTo(0, 0);
      outlet.closest("main")?.focus({ preventScroll: true });
    }

    try {
      await render(createPage(root, signal));
    } catch (error) {
      if (signal.aborted) return;
      if (error instanceof TypeError && /import/i.test(error.message)) return fallback(createPage(root, signal));
      if (!root.querySelector("h1")) root.prepend(pageHeader({ title: sectionOf(name)?.title ?? "Error" }));
      root.append(card({}, errorState(error)));
      if (!Object.hasOwn(Object(error), "status")) throw error;
    }
  }

  addEventListener("popstate", show);
  addEventListener("console:navigate", show);
  addEventListener("click", followLink);
  show();
}

/** Fetches the first page's code while the session loads. The router reports a failure. */
export const preloadPage = () => void load(currentPage()).catch(() => {});

/** @param {string} name @returns {Promise<(page: Page) => unknown>} */
async function load(name) {
  if (name !== "signin" && !sectionOf(name)) return notFound;
  const { default: render, styles = [] } = await import(`../pages/${name || "overview"}/index.js`);
  await Promise.all(styles.map((/** @type {string} */ sheet) => loadStyles(`styles/${sheet}.css`)));
  return render;
}

/** @param {MouseEvent} event */
function followLink(event) {
  const link = /** @type {Element} */ (event.target).closest("a");
  const isModified = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
  if (!link || isModified || event.defaultPrevented || link.target || link.origin !== location.origin) return;

  if (link.getAttribute("href") === "#main") document.querySelector("main")?.focus();
  else if (link.pathname.startsWith("/console/")) navigate(link.href);
  else return;
  event.preventDefault();
}

/** @param {Page} page */
function notFound(page) {
  const action = button("Go to the overview", { href: href("") });
  page.append(
    pageHeader({ title: "Page not found" }),
    card({}, emptyState({ icon: "search", title: "The console has no page at this address", action })),
  );
}

/**
 * A browser caches a failed import until it reloads, so this reloads once the node responds.
 * @param {Page} page
 * @param {boolean} mayReload False directly after a load, where only an outage justifies another. This prevents a loop.
 */
function notLoaded(page, mayReload) {
  page.poll(
    () => api.get("/v1/session"),
    () => mayReload && !document.querySelector("dialog[open]") && location.reload(),
    { into: [], onError: () => (mayReload = true) },
  );

  const text = "If the node is unreachable, the page opens when it returns.";
  const action = button("Reload", { icon: "refresh", onclick: () => location.reload() });
  page.append(
    pageHeader({ title: "Page unavailable" }),
    card({}, emptyState({ icon: "alert", title: "This page failed to load", text, action })),
  );
}
