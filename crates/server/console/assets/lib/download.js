// Saves data as a file.

import { h } from "./dom.js";

/** @param {string} filename @param {string | Blob} content */
export function download(filename, content) {
  const url = URL.createObjectURL(new Blob([content]));
  h("a", { href: url, download: filename }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

/** Restores the byte order mark that Excel needs for non-ASCII text, which decoding removed. @param {string} filename @param {string} csv */
export const downloadReport = (filename, csv) => download(filename, /[^\0-\x7f]/.test(csv) ? `\ufeff${csv}` : csv);

/** @param {unknown[][]} rows */
export const toCsv = (rows) => rows.map((row) => `${row.map(csvCell).join(",")}\r\n`).join("");

/** @param {unknown} value */
function csvCell(value) {
  // The apostrophe prevents a spreadsheet from evaluating text as a formula.
  const text = typeof value === "string" && /^[=+\-@\t\r]/.test(value) ? `'${value}` : String(value ?? "");
  return /[",;\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
