// Loads style sheets and classic scripts on demand.

import { h } from "./dom.js";

/** @type {Map<string, Promise<unknown>>} */
const requested = new Map();

/** @param {string} path */
export const loadStyles = (path) => load(path, h("link", { rel: "stylesheet", href: `/console/assets/${path}` }));

/** @param {string} path */
export const loadScript = (path) => load(path, h("script", { src: `/console/assets/${path}` }));

/** @param {string} path @param {HTMLElement} el */
function load(path, el) {
  if (!requested.has(path)) {
    const loaded = new Promise((resolve, reject) => {
      el.onload = resolve;
      el.onerror = () => reject(new Error(`Failed to load ${path}.`));
    });
    requested.set(path, loaded);
    document.head.append(el);
  }
  return requested.get(path);
}
