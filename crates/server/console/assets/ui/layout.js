// The structure of a page and its text.

import { h } from "../lib/dom.js";
import * as fmt from "../lib/format.js";
import { href, labelPairs } from "../lib/url.js";
import { icon } from "./icon.js";

/** @typedef {import("../lib/dom.js").Child} Child */

/** @param {{title: string, text?: Child, parent?: {page: string, title: string}, badges?: Child, actions?: Child}} options */
export function pageHeader({ title, text, parent, badges, actions }) {
  document.title = `${title} · Tollgate`;
  return h(
    "header.page-header",
    h(
      "div",
      parent && h("a.parent", { href: href(parent.page) }, icon("left"), parent.title),
      h("div.row", h("h1", h("bdi", title)), badges),
      text && h("p.muted", text),
    ),
    actions && h("div.row", actions),
  );
}

/** @param {{title?: Child, text?: Child, actions?: Child, flush?: boolean}} options @param {Child[]} children */
export function card({ title, text, actions, flush }, ...children) {
  const heading = h("div", title && h("h2", title), text && h("p.muted.small", text));
  return h(
    "section.card",
    (title || text || actions) && h("div.card-header", heading, actions && h("div.row", actions)),
    h(flush ? "div.card-flush" : "div.card-body.stack", children),
  );
}

/** Lists pairs of a name and a value. Entries that are not arrays are skipped. @param {Child[]} pairs */
export const facts = (pairs) =>
  h(
    "dl.facts",
    pairs.map((pair) => Array.isArray(pair) && h("div", h("dt", pair[0]), h("dd", pair[1] ?? "–"))),
  );

/** @param {Child} title @param {Child[]} children */
export const disclosure = (title, ...children) =>
  h("details", { class: "disclosure" }, h("summary", icon("right"), title), h("div.stack", children));

/** @param {string} page @param {import("../lib/url.js").Params} [params] @param {Child[]} children */
export const link = (page, params, ...children) => h("a", { href: href(page, params) }, children);

/** Shows user input on one line, isolated from the direction of the surrounding text. @param {string} text */
export const userText = (text) => h("bdi.clip", { title: text }, text);

/** @param {Record<string, string> | null | undefined} labels */
export function labelChips(labels) {
  const chips = Object.entries(labels ?? {}).map(([name, value]) =>
    h("span.chip.clip", h("span.muted", h("bdi", name), "="), h("bdi", String(value))),
  );
  return h("span.chips", { title: labelPairs(labels).join("\n") }, chips);
}

/** @param {fmt.Instant} at */
export const timeAgo = (at) => h("span.nowrap", { title: fmt.dateTime(at) }, fmt.relative(at));
