// A queue's workers and their logs.

import {
  actionDialog,
  api,
  button,
  card,
  curl,
  fmt,
  h,
  query,
  route,
  table,
  timeAgo,
  update,
  userText,
} from "../../kit.js";
import { workerCount } from "../batches/status.js";
import { scale } from "./actions.js";

/**
 * @param {import("../../kit.js").Page} page
 * @param {string} name The queue's name.
 */
export function workersPanel(page, name) {
  const [controls, log] = [h("div.row"), h("div")];
  let first = "";
  const select = (/** @type {string} */ worker) => {
    query.set({ worker });
    logPoll.refresh();
  };
  const workers = table({
    id: "workers",
    label: "Workers",
    key: (/** @type {any} */ worker) => worker.id,
    filter: "Filter workers",
    sort: "node",
    pageSize: 10,
    toolbar: controls,
    columns: [
      {
        id: "id",
        title: "Worker",
        width: "40%",
        value: ({ id }) => id,
        cell: ({ id }) => h("button.batches-open.mono", { type: "button", onclick: () => select(id) }, userText(id)),
      },
      { id: "node", title: "Node", value: ({ node }) => node, cell: ({ node }) => String(node) },
      {
        id: "heartbeat",
        title: "Last heartbeat",
        value: (worker) => worker.heard_at,
        cell: (worker) => timeAgo(worker.heard_at),
      },
      { id: "in_flight", title: "In flight", numeric: true, value: (worker) => worker.in_flight },
    ],
    actions: ({ id }) => [
      { label: "Show log", run: () => select(id) },
      { label: "Stop worker", danger: true, run: () => stop(id) },
    ],
    empty: {
      icon: "server",
      title: "No workers are running",
      text: "Messages wait until a worker starts. Scale the queue to at least one.",
    },
  });
  const el = h("div.stack", card({ flush: true }, workers), log);

  page.poll(
    () => api.get(route`/v1/queues/${name}/workers`),
    (data) => {
      workers.set(data.workers);
      update(
        controls,
        h("span.muted.small", `Target: ${workerCount(data.wanted)}`),
        button("Scale workers", { small: true, onclick: () => scale(name, data.wanted) }),
      );
      const previous = first;
      first = data.workers[0]?.id ?? "";
      if (first !== previous) logPoll.refresh();
    },
    { into: workers },
  );
  const logPoll = page.poll(
    async () => {
      const id = query.get("worker", first);
      return id && { id, ...(await api.get(route`/v1/workers/${id}/logs`)) };
    },
    (data) => update(log, data && logCard(data)),
    { into: log },
  );
  return el;
}

/** @param {{id: string, lines: {at: string, text: string}[]}} log */
function logCard({ id, lines }) {
  const items = lines.map(({ at, text }) =>
    h("li", h("time.muted", { datetime: at, title: fmt.dateTime(at) }, fmt.time(at)), h("bdi.prose", text)),
  );
  return card(
    { title: "Log", text: `The latest lines of ${id}, newest first.` },
    lines.length > 0
      ? h("ol.batches-log.mono", { "aria-label": "Worker log", tabindex: "0" }, items.reverse())
      : h("p.muted", "This worker has logged nothing yet."),
  );
}

/** @param {string} id */
function stop(id) {
  const path = route`/v1/workers/${id}`;
  actionDialog({
    title: "Stop this worker?",
    text: "It finishes its calls first. The queue's worker count decreases by one.",
    submit: "Stop worker",
    danger: true,
    command: () => curl("DELETE", path),
    run: () => api.delete(path),
    done: "Worker is stopping",
  });
}
