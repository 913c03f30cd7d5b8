// One limit: its live view, or the editor.

import { query } from "../../kit.js";

export const styles = ["limits"];

/** @param {import("../../kit.js").Page} page */
export default async function render(page) {
  const name = query.get("name");
  const part = await (name && !query.get("edit") ? import("./view.js") : import("./editor.js"));
  if (!page.signal.aborted) part.render(page, name);
}
