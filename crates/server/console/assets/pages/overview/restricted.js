// The start page of a caller who cannot read cluster-wide metrics.

import { SECTIONS } from "../../app/sections.js";
import {
  badge,
  button,
  card,
  facts,
  h,
  href,
  icon,
  labelChips,
  pageHeader,
  session,
  signInHref,
  userText,
} from "../../kit.js";

/** @param {import("../../kit.js").Page} page */
export function renderRestricted(page) {
  const shortcuts = SECTIONS.filter((section) => section.page && section.isUsable()).map((section) =>
    h(
      "a.card.overview-shortcut",
      { href: href(section.page) },
      h("span.empty-icon", icon(section.icon)),
      h("span", section.title, h("span.sub", section.text)),
    ),
  );
  const access = facts([
    ["Token", session.signed_in ? userText(session.name) : "None"],
    [
      "Scopes",
      h(
        "span.chips",
        session.scopes.map((scope) => badge(scope)),
      ),
    ],
    session.prefix && ["Prefix", userText(session.prefix)],
    Object.keys(session.labels ?? {}).length > 0 && ["Labels", labelChips(session.labels)],
  ]);
  const actions = button(session.signed_in ? "Use another token" : "Sign in", { href: signInHref() });
  page.append(
    pageHeader({ title: "Overview", text: "These pages are available to you.", actions }),
    h("div.grid.cards", shortcuts),
    card(
      {
        title: "Your access",
        text: "Cluster-wide metrics require a token that has the read scope and is not bound to a prefix or labels.",
      },
      access,
    ),
  );
}
