// Pages through a list that the API returns by cursor.

import { button, h, query, update } from "../../kit.js";

/**
 * Creates the paging controls. The cursor is in the query, so that a link opens the same page.
 * @param {{param: string, size: number, back: string, forward: string, onMove: () => void}} options
 */
export function cursorPager({ param, size, back, forward, onMove }) {
  const el = h("div.batches-pager.row.between");
  /** @type {string[]} The cursors of earlier pages. After a shared link, the previous page is the first. */
  let trail = [];
  const move = (cursor = "") => {
    query.set({ [param]: cursor });
    onMove();
  };

  return {
    el,
    /** Requests one more item than fits, which shows whether a next page exists. */
    params: () => ({ after: query.get(param) || undefined, limit: size + 1 }),
    restart() {
      trail = [];
      move();
    },
    /**
     * @param {string[]} ids The IDs in the response.
     * @param {string} text Describes the current page.
     */
    set(ids, text) {
      const [cursor, hasNext] = [query.get(param), ids.length > size];
      const next = () => {
        if (trail.at(-1) !== cursor) trail.push(cursor);
        move(ids[size - 1]);
      };
      const buttons = [
        button(back, {
          small: true,
          disabled: cursor ? "" : "This is the first page.",
          onclick: () => move(trail.pop()),
        }),
        button(forward, { small: true, disabled: hasNext ? "" : "This is the last page.", onclick: next }),
      ];
      update(el, (cursor !== "" || hasNext) && [h("span.muted.small", text), h("div.row", buttons)]);
    },
  };
}
