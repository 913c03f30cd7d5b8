// Line icons on a 16-pixel grid.

import { svg } from "../lib/dom.js";

/** @type {(x: number, y: number, r: number) => string} */
const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const RING = circle(8, 8, 6.2);

/** @type {Record<string, string>} */
const PATHS = {
  alert: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.01",
  bell: "M2.5 11.5L4 9V6a4 4 0 0 1 8 0v3l1.5 2.5zM6.5 14h3",
  bucket: "M2.5 4c0-2.6 11-2.6 11 0s-11 2.6-11 0L4 12.5c.4 2 7.6 2 8 0L13.5 4",
  check: "M3 8.5l3.2 3.2L13 4.5",
  clock: `${RING}M8 4.5V8l2.3 1.5`,
  copy: "M5.5 5.5h8v8h-8zM10.5 3v-.5h-8v8H3",
  dollar: "M8 1.5v13M11.3 3.8H6.7a2.1 2.1 0 0 0 0 4.2h2.6a2.1 2.1 0 0 1 0 4.2H4.5",
  down: "M4 6l4 4 4-4",
  download: "M8 2v8M5 7l3 3 3-3M2.5 11v2.5h11V11",
  edit: "M2.5 13.5l.7-3.2L11 2.5 13.5 5l-7.8 7.8z",
  eye: `M1.5 8c3-6 10-6 13 0c-3 6-10 6-13 0${circle(8, 8, 1.8)}`,
  gauge: "M3 13a6.3 6.3 0 1 1 10 0M8 9.5l2.8-3",
  hash: "M6.5 2L5 14M11 2L9.5 14M2.5 5.5H14M2 10.5h11.5",
  inbox: "M2 9l2-6h8l2 6v4H2zM2 9h3.5l1 1.5h3l1-1.5H14",
  info: `${RING}M8 7.5V11M8 5v.01`,
  key: `${circle(5, 11, 3)}M7.2 8.8L13.5 2.5M11.5 4.5l2 2`,
  layers: "M8 2l6 3-6 3-6-3zM2 8.2l6 3 6-3M2 11.3l6 3 6-3",
  left: "M10 4L6 8l4 4",
  lock: "M3 7h10v7H3zM5.2 7V4.8a2.8 2.8 0 0 1 5.6 0V7",
  logout: "M6 2.5H2.5v11H6M6.5 8H14M11 5l3 3-3 3",
  menu: "M2 4h12M2 8h12M2 12h12",
  moon: "M13.8 9.5A6 6 0 1 1 6.5 2.2a5.3 5.3 0 0 0 7.3 7.3",
  more: [3, 8, 13].map((x) => circle(x, 8, 0.5)).join(""),
  overview: "M1.5 8H4l2-5 4 10 2-5h2.5",
  pause: "M5.5 3v10M10.5 3v10",
  play: "M4.5 2.5L13 8l-8.5 5.5z",
  plug: "M6 1.5V5M10 1.5V5M3.5 5h9v2a4.5 4.5 0 0 1-9 0zM8 11.5v3",
  plus: "M8 3v10M3 8h10",
  refresh: "M13.4 10A5.7 5.7 0 1 1 13 5.3M13.5 2v3.7H9.8",
  right: "M6 4l4 4-4 4",
  search: `${circle(7, 7, 4.5)}M10.5 10.5L14 14`,
  server: "M2 2.2h12v4.6H2zM2 9.2h12v4.6H2zM4.5 4.5h.01M4.5 11.5h.01",
  shield: "M8 1.7l5.3 2V8c0 3-2.3 5.2-5.3 6.3C5 13.2 2.7 11 2.7 8V3.7z",
  sliders: `M2 4.5h6M12 4.5h2M2 11.5h2M8 11.5h6${circle(10, 4.5, 2)}${circle(6, 11.5, 2)}`,
  sun: `${circle(8, 8, 2.7)}M8 1.5v1M8 13.5v1M1.5 8h1M13.5 8h1M3.3 3.3L4 4M12 12l.7.7M3.3 12.7L4 12M12 4l.7-.7`,
  terminal: "M2.5 4l4 4-4 4M8.5 12h5",
  trash: "M2.5 4.5h11M6 4.5V2h4v2.5M4 4.5l.5 9.5h7l.5-9.5",
  up: "M4 10l4-4 4 4",
  upload: "M8 10V2M5 5l3-3 3 3M2.5 11v2.5h11V11",
  x: "M4 4l8 8M12 4l-8 8",
};

/** @param {string} name */
export const icon = (name) =>
  svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
