// Controls that select one of several views and record the selection in the URL.

import { h, uniqueId, update } from "../lib/dom.js";
import { query } from "../lib/url.js";
import { indexAfterKey } from "./button.js";

/** @typedef {import("../lib/dom.js").Child} Child */
/** @typedef {{id: string, title: Child, content: Child | (() => Child)}} Tab */

/** @param {{label: string, param?: string, tabs: Tab[], onChange?: (id: string) => unknown}} options */
export function tabs({ label, param = "tab", tabs, onChange }) {
  let selected = Math.max(
    0,
    tabs.findIndex((tab) => tab.id === query.get(param)),
  );
  const buttons = tabs.map((tab, index) => {
    const onkeydown = (/** @type {KeyboardEvent} */ event) => select(indexAfterKey(event, index, tabs.length));
    return h(
      "button",
      { type: "button", role: "tab", id: uniqueId(), onclick: () => select(index), onkeydown },
      tab.title,
    );
  });
  const panels = buttons.map(({ id }) => h("div.stack", { role: "tabpanel", "aria-labelledby": id }));

  function draw() {
    buttons.forEach((button, index) => {
      button.ariaSelected = String(index === selected);
      button.tabIndex = index === selected ? 0 : -1;
      panels[index].hidden = index !== selected;
    });
    const { content } = tabs[selected];
    if (!panels[selected].hasChildNodes())
      update(panels[selected], typeof content === "function" ? content() : content);
  }

  /** @param {number | undefined} index */
  function select(index) {
    if (index === undefined) return;
    selected = index;
    if (param) query.set({ [param]: index ? tabs[index].id : null });
    draw();
    buttons[index].focus();
    onChange?.(tabs[index].id);
  }

  draw();
  const el = h("div.stack", h("div.tabs", { role: "tablist", "aria-label": label }, buttons), panels);
  return { el, value: () => tabs[selected].id };
}

/** @param {{label: string, param?: string, options: readonly (readonly string[])[], value?: string, onChange?: (value: string) => unknown}} options */
export function segmented({ label, param, options, value: initial = options[0][0], onChange }) {
  let selected = options.find(([value]) => param && value === query.all(param)[0])?.[0] ?? initial;
  const el = h("div.segmented", { role: "group", "aria-label": label });

  /** @param {readonly string[]} option */
  function choice([value, title]) {
    const onclick = () => {
      selected = value;
      if (param) query.set({ [param]: value === initial ? null : value });
      update(el, options.map(choice));
      onChange?.(value);
    };
    return h("button", { type: "button", "aria-pressed": value === selected, onclick }, title);
  }

  update(el, options.map(choice));
  return { el, value: () => selected };
}
