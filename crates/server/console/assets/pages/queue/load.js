// The message counts of queues.

import { fmt, stats } from "../../kit.js";

/** @param {any[]} queues */
export function loadStats(queues) {
  const sum = (/** @type {string} */ field) => queues.reduce((total, queue) => total + Number(queue[field]), 0);
  return stats([
    { label: "Waiting", value: fmt.number(sum("waiting")), hint: "Messages yet to run" },
    { label: "In flight", value: fmt.number(sum("in_flight")), hint: "Held by workers" },
    {
      label: "Dead letters",
      value: fmt.number(sum("dead")),
      hint: "Failed their last attempt",
      tone: sum("dead") ? "bad" : undefined,
    },
  ]);
}
