// The table of batches, for all queues or for one.

import {
  api,
  badge,
  card,
  fmt,
  h,
  link,
  meter,
  query,
  segmented,
  session,
  table,
  timeAgo,
  userText,
} from "../../kit.js";
import { batchActions, uploadButton } from "./actions.js";
import { cursorPager } from "./cursor.js";
import { Pace, formatRate } from "./pace.js";
import { batchName, batchStatus, cost, isActive, progressOf } from "./status.js";

/** Number of batches that are read, sorted and filtered together. */
const WINDOW = 200;

/** @type {Map<string, (batch: any) => boolean>} */
const VIEWS = new Map([
  ["active", isActive],
  ["finished", (batch) => !isActive(batch)],
  ["errors", (batch) => batch.failed > 0 || batch.status === "failed"],
]);

/** @type {import("../../kit.js").Column<any>[]} */
const COLUMNS = [
  {
    id: "name",
    title: "Batch",
    width: "24%",
    value: batchName,
    cell: (batch) => link("batch", { id: batch.id }, userText(batchName(batch))),
  },
  {
    id: "queue",
    title: "Queue",
    optional: true,
    value: (batch) => batch.queue,
    cell: (batch) => queueLink(batch.queue),
  },
  {
    id: "status",
    title: "Status",
    value: (batch) => batchStatus(batch)[0],
    cell: (batch) => badge(...batchStatus(batch)),
  },
  { id: "progress", title: "Progress", width: "22%", value: progressOf, cell: progress },
  {
    id: "failed",
    title: "Failed",
    numeric: true,
    value: (batch) => batch.failed,
    cell: (batch) => h(batch.failed ? "span.text-bad" : "span.muted", fmt.number(batch.failed)),
  },
  {
    id: "cost",
    title: "Cost",
    numeric: true,
    value: (batch) => batch.cost_micros,
    cell: (batch) => cost(batch.cost_micros),
  },
  {
    id: "submitted",
    title: "Submitted",
    optional: true,
    value: (batch) => -batch.position,
    cell: (batch) => timeAgo(batch.created_at),
  },
];

/**
 * @param {import("../../kit.js").Page} page
 * @param {{queue?: string, title?: string}} options
 */
export function batchList(page, { queue, title }) {
  /** @type {any[]} */
  let batches = [];
  const empty = { icon: "layers", title: "", text: "", action: uploadButton({ queue, label: "Upload a file" }) };
  const show = () => {
    const isFirst = batches.length === 0 && !query.get("before");
    empty.title = isFirst ? "No batches yet" : "No batches in this view";
    empty.text = isFirst
      ? "Upload a spreadsheet of prompts. You see a preview and the estimated cost before anything runs."
      : "Choose All to see the others.";
    rows.set(batches.filter(VIEWS.get(query.get("view")) ?? (() => true)));
  };
  const rows = table({
    label: "Batches",
    key: (batch) => batch.id,
    filter: "Filter batches",
    search: (batch) => batch.id,
    sort: "-submitted",
    pageSize: 10,
    columns: COLUMNS.filter(({ id }) => !queue || id !== "queue"),
    toolbar: segmented({
      label: "Show",
      param: "view",
      options: [
        ["all", "All"],
        ["active", "Active"],
        ["finished", "Finished"],
        ["errors", "With errors"],
      ],
      onChange: show,
    }),
    actions: batchActions,
    empty,
  });
  const pager = cursorPager({
    param: "before",
    size: WINDOW,
    back: "Newer",
    forward: "Older",
    onMove: () => poll.refresh(),
  });
  const body = h("div", rows, pager);
  const el = card({ title, flush: true }, body);

  const poll = page.poll(
    () => api.get("/v1/batches", { queue, ...pager.params() }),
    (/** @type {{batches: any[]}} */ data) => {
      const paces = new Map(batches.map((batch) => [batch.id, batch.pace]));
      batches = data.batches.slice(0, WINDOW).map((batch, position) => {
        const pace = paces.get(batch.id) ?? new Pace();
        return { ...batch, position, pace, ...pace.observe(batch, Date.now()) };
      });
      pager.set(
        data.batches.map((batch) => batch.id),
        `Filters and sorting apply to ${WINDOW} batches at a time.`,
      );
      show();
    },
    { into: body },
  );
  return el;
}

/**
 * Links to a queue, unless the token is bound and so cannot read queues.
 * @param {string} name
 */
export function queueLink(name) {
  return session.bound ? userText(name) : link("queue", { name }, userText(name));
}

/** @param {any} batch */
function progress(batch) {
  const count = `${fmt.number(batch.succeeded + batch.failed)} of ${fmt.number(batch.request_count)}`;
  const pace = batch.leftMs ? ` · ${formatRate(batch.rate)} · ${fmt.duration(batch.leftMs)} left` : "";
  return meter(progressOf(batch), {
    label: "Progress",
    text: count + pace,
    tone: isActive(batch) ? "info" : "neutral",
  });
}
