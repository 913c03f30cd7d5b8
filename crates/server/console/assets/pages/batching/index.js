// Adaptive batching: the size, goodput and circuit breaker of each lane.

import {
  api,
  button,
  card,
  fmt,
  h,
  notice,
  pageHeader,
  segmented,
  stats,
  table,
  timeAgo,
  update,
  userText,
} from "../../kit.js";
import { setFrozen } from "./actions.js";
import { isHealthyProvider, laneRows, laneTable } from "./lanes.js";
import { trends } from "./trends.js";

/** @typedef {{lanes: any[], missing: any[], more: number, sizes_frozen: boolean}} LaneList */

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const [actions, summary] = [h("div.row"), h("div.stack")];
  const plots = trends();
  const scope = segmented({
    label: "Lanes to show",
    param: "show",
    options: [
      ["endpoints", "Endpoints"],
      ["all", "With providers"],
    ],
    onChange: () => page.refresh(),
  });
  const lanes = laneTable(plots.show, scope);
  const changes = changeTable();
  page.append(
    pageHeader({
      title: "Batching",
      text: "Each endpoint has a lane, which learns the best batch size and stops calls to a failing upstream.",
      actions,
    }),
    summary,
    plots,
    card({ title: "Lanes", flush: true }, lanes),
    card({ title: "Recent changes", flush: true }, changes),
  );

  page.poll(
    () => Promise.all([api.get("/v1/lanes"), api.get("/v1/sizing/bounds")]),
    ([list, { bounds }]) => {
      const frozen = list.sizes_frozen;
      update(
        actions,
        button(frozen ? "Resume sizing" : "Freeze sizes", {
          icon: frozen ? "play" : "pause",
          scope: "admin",
          onclick: () => setFrozen(!frozen),
        }),
      );
      update(summary, tiles(list, bounds.length), omissions(list));
      plots.record(list.lanes, Date.now());
      lanes.set(laneRows(list, bounds).filter((lane) => scope.value() === "all" || !isHealthyProvider(lane)));
    },
  );
  page.poll(
    () => api.get("/v1/mode"),
    ({ history }) => changes.set(history),
    { every: 5000, into: changes },
  );
}

/** @param {LaneList} list @param {number} bounded */
function tiles({ lanes, more, sizes_frozen }, bounded) {
  const sum = (/** @type {(lane: any) => unknown} */ read) =>
    lanes.reduce((total, lane) => total + Number(read(lane)), 0);
  const open = sum((lane) => lane.breaker.state !== "closed");
  return stats([
    {
      label: "Sizing",
      value: sizes_frozen ? "Frozen" : "Adaptive",
      tone: sizes_frozen ? "warn" : undefined,
      hint: `${fmt.count(bounded, "lane")} with custom bounds`,
    },
    {
      label: "Lanes",
      value: fmt.number(lanes.length + more),
      hint: `${fmt.count(
        sum((lane) => lane.queue.length),
        "request",
      )} waiting`,
    },
    { label: "Goodput", value: fmt.rate(sum((lane) => lane.goodput)), hint: "Successful items" },
    {
      label: "Open breakers",
      value: fmt.number(open),
      tone: open ? "bad" : undefined,
      hint: `${fmt.count(
        sum((lane) => lane.breaker.trips),
        "trip",
      )} so far`,
    },
  ]);
}

/** @param {LaneList} list */
const omissions = ({ missing, more }) => [
  missing.length > 0 &&
    notice(
      "warn",
      "Some lanes may be missing",
      `No report from ${missing.map(({ node }) => `node ${node}`).join(", ")}.`,
    ),
  more > 0 && notice("info", `The list omits ${fmt.count(more, "lane")} with few calls`),
];

const changeTable = () =>
  table({
    id: "changes",
    label: "Recent changes",
    sort: "-when",
    pageSize: 10,
    key: (change) => [change.at_ms, change.breaker, change.to].join(" "),
    columns: [
      { id: "subject", title: "Subject", value: subject, cell: (change) => userText(subject(change)) },
      { id: "change", title: "Change", value: ({ from, to }) => `${fmt.words(from)} → ${fmt.words(to)}` },
      { id: "cause", title: "Cause", wrap: true, value: cause },
      { id: "when", title: "When", value: (change) => change.at_ms, cell: (change) => timeAgo(change.at_ms) },
    ],
    empty: { icon: "clock", title: "No changes yet", text: "Breaker trips, mode changes and freezes appear here." },
  });

/** @param {any} change */
const subject = (change) => (change.breaker ? `Breaker of ${change.breaker}` : fmt.words(change.subject));

/** @param {any} change */
function cause({ by, calls, failed_calls }) {
  if (by !== undefined) return `Set by ${by || "an operator"}`;
  return calls ? `${fmt.number(failed_calls)} of ${fmt.count(calls, "call")} failed` : "Automatic";
}
