// Everything that a page imports from the rest of the console.

/** @typedef {import("./lib/dom.js").Child} Child */
/** @typedef {import("./app/page.js").Page} Page */
/** @typedef {import("./ui/fields.js").Field} Field */
/** @typedef {import("./ui/indicators.js").Tone} Tone */
/** @typedef {import("./ui/plot.js").Series} Series */
/**
 * @template [Row=any]
 * @typedef {import("./ui/table.js").Column<Row>} Column
 */

export * from "./lib/api.js";
export * from "./lib/command.js";
export * from "./lib/dom.js";
export * from "./lib/download.js";
export * as fmt from "./lib/format.js";
export * from "./lib/session.js";
export * from "./lib/url.js";
export * from "./ui/button.js";
export * from "./ui/code.js";
export * from "./ui/dialog.js";
export * from "./ui/fields.js";
export * from "./ui/form.js";
export * from "./ui/icon.js";
export * from "./ui/indicators.js";
export * from "./ui/layout.js";
export * from "./ui/plot.js";
export * from "./ui/states.js";
export * from "./ui/table.js";
export * from "./ui/tabs.js";
export * from "./ui/toast.js";
