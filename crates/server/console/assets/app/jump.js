// A search dialog that opens a page or a limit.

import { api, can, dialog, h, href, icon, indexAfterKey, navigate, update, userText } from "../kit.js";
import { SECTIONS } from "./sections.js";

/** @typedef {{title: string, text: string, icon: string, url: string}} Target */

export function openJump() {
  let targets = /** @type {Target[]} */ ([]);
  let selected = 0;
  const list = h("div.jump-results", { id: "jump-results", role: "listbox", "aria-label": "Results" });
  const status = h("div.muted", { role: "status" });
  const input = h("input", {
    role: "combobox",
    placeholder: "Search pages and limits",
    "aria-label": "Search pages and limits",
    "aria-controls": list.id,
    oninput: search,
    onkeydown,
  });

  async function search() {
    const text = input.value;
    selected = 0;
    targets = matchingPages(text.trim().toLowerCase());
    draw("Searching…");

    const limits = await matchingLimits(text.trim()).catch(() => undefined);
    if (text !== input.value) return;
    targets = [...matchingPages(text.trim().toLowerCase()), ...(limits ?? [])];
    draw(limits ? "No page or limit matches." : "Could not search the limits.");
  }

  function draw(emptyText = "") {
    update(
      list,
      targets.map((target, index) => result(target, index === selected)),
    );
    update(status, !targets.length && emptyText);
    input.ariaExpanded = String(targets.length > 0);
    input.setAttribute("aria-activedescendant", list.children[selected]?.id ?? "");
  }

  /** @param {KeyboardEvent} event */
  function onkeydown(event) {
    if (!targets.length || !["Enter", "ArrowUp", "ArrowDown"].includes(event.key)) return;
    event.preventDefault();
    if (event.key === "Enter") return navigate(targets[selected].url);
    selected = indexAfterKey(event, selected, targets.length) ?? 0;
    draw();
    list.children[selected].scrollIntoView({ block: "nearest" });
  }

  dialog({ title: "Jump to" }, input, list, status);
  search();
}

/** @param {Target} target @param {boolean} isSelected */
function result(target, isSelected) {
  const attributes = {
    id: `jump-${target.url}`,
    role: "option",
    "aria-selected": isSelected,
    onclick: () => navigate(target.url),
  };
  return h("div", attributes, icon(target.icon), userText(target.title), h("span.sub.clip", target.text));
}

/** Matches in a title come first. @param {string} search @returns {Target[]} */
function matchingPages(search) {
  const matching = (/** @type {"title" | "text"} */ part) =>
    SECTIONS.filter((section) => section[part].toLowerCase().includes(search));
  return [...new Set([...matching("title"), ...matching("text")])].map((section) => ({
    ...section,
    url: href(section.page),
  }));
}

/** @param {string} search @returns {Promise<Target[]>} */
async function matchingLimits(search) {
  if (!search || !can(["read", "acquire"])) return [];
  /** @type {{limits: {name: string}[]}} */
  const { limits } = await api.get("/v1/limit_search", { search, count: 8 });
  return limits.map(({ name }) => ({ title: name, text: "Limit", icon: "gauge", url: href("limit", { name }) }));
}
