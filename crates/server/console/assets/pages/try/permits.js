// The concurrency permits that this page's requests hold.

import { actionDialog, api, button, command, fmt, h, notice, update } from "../../kit.js";

/** @typedef {{reservation: string, actual: number}} Settlement */

/** @param {import("../../kit.js").Page} page */
export function heldPermits(page) {
  const el = h("div");
  /** @type {Settlement[]} */
  let held = [];

  function draw() {
    const action = button("Release permit", { small: true, onclick: () => release(held[0]) });
    const text = h("div.row.between", "A permit is held until you release it or it expires.", action);
    update(el, held.length > 0 && notice("info", `Holding permits for ${fmt.count(held.length, "request")}`, text));
  }

  /** @param {Settlement} settlement */
  function forget(settlement) {
    held = held.filter((other) => other !== settlement);
    draw();
  }

  /** @param {Settlement} settlement */
  function release(settlement) {
    const { reservation, actual } = settlement;
    actionDialog({
      title: "Release the oldest permit?",
      text: "The request stays charged to its other limits.",
      submit: "Release",
      command: () => command("settle", "--actual", actual, reservation.startsWith("-") && "--", reservation),
      run: () => api.post("/v1/settle", settlement, { allow: [409, 410] }),
      done: "Permit released",
      after: () => forget(settlement),
    });
  }

  /** @param {any} request @param {any} decision */
  function add(request, decision) {
    if (!decision?.reservation) return;
    const settlement = { reservation: decision.reservation, actual: request.costs?.requests ?? request.cost ?? 1 };
    held.push(settlement);
    const timer = decision.ttl_ms && setTimeout(() => forget(settlement), decision.ttl_ms);
    page.onLeave(() => clearTimeout(timer));
    draw();
  }

  return { el, add };
}
