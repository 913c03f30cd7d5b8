// The Batches page: recent batches and their queues.

import { api, button, can, card, command, fmt, h, pageHeader, session, table, update, userText } from "../../kit.js";
import { editQueue, queueActions } from "../queue/actions.js";
import { loadStats } from "../queue/load.js";
import { uploadButton } from "./actions.js";
import { batchList, queueLink } from "./list.js";
import { queueBadge, workerCount } from "./status.js";

export const styles = ["batches"];

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const disabled = session.bound ? "Queues are shared, so a bound token cannot manage them." : "";
  const totals = h("div.batches-slot");
  page.append(
    pageHeader({
      title: "Batches",
      text: "Run many prompts within your providers' limits, and collect the results.",
      actions: [
        button("Create queue", { icon: "plus", scope: "jobs", disabled, onclick: () => editQueue() }),
        uploadButton({ kind: "primary" }),
      ],
    }),
    totals,
    batchList(page, { title: session.bound ? "Your batches" : "Recent batches" }),
  );
  if (session.bound || !can("jobs")) return;

  const queues = queueTable();
  page.append(card({ title: "Queues", flush: true }, queues));
  page.poll(
    () => api.get("/v1/queues"),
    (data) => {
      queues.set(data.queues);
      update(totals, data.queues.length > 0 && loadStats(data.queues));
    },
    { into: [queues, totals] },
  );
}

function queueTable() {
  /** @type {(id: string, title: string) => import("../../kit.js").Column<any>} */
  const count = (id, title) => ({
    id,
    title,
    numeric: true,
    value: (queue) => queue[id],
    cell: (queue) => fmt.number(queue[id]),
  });
  return table({
    id: "queues",
    label: "Queues",
    key: (queue) => queue.name,
    filter: "Filter queues",
    sort: "name",
    pageSize: 10,
    columns: [
      {
        id: "name",
        title: "Queue",
        width: "24%",
        value: (queue) => queue.name,
        cell: (queue) => queueLink(queue.name),
      },
      { id: "state", title: "State", value: (queue) => queue.state, cell: queueBadge },
      {
        id: "model",
        title: "Model",
        optional: true,
        value: (queue) => queue.model ?? "",
        cell: (queue) => userText(queue.model ?? "–"),
      },
      { id: "workers", title: "Workers", optional: true, value: (queue) => workerCount(queue.workers) },
      count("waiting", "Waiting"),
      count("in_flight", "In flight"),
      count("dead", "Dead letters"),
    ],
    actions: queueActions,
    empty: {
      icon: "inbox",
      title: "No queues yet",
      text: "A queue sets the model and the workers for its batches. Create one to start.",
      command: command("queues", "create", "default"),
    },
  });
}
