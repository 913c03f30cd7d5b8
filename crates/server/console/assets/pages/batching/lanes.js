// The table of lanes.

import { badge, curl, fmt, h, table, userText } from "../../kit.js";
import { removeBounds, setBounds } from "./actions.js";

/** @type {Record<string, string>} */
const REASONS = {
  start: "Initial size",
  best: "Best size measured",
  growth: "Growing toward a better size",
  look: "Measuring a smaller size",
  test: "Diagnosing slow or failed calls",
  bisection: "Searching for the largest good size",
  ceiling: "Larger calls are much slower",
  ceiling_probe: "Retesting a size that was slow",
  headroom: "The upstream accepts no more",
  headroom_probe: "Testing for more capacity",
};

/** @type {Record<string, import("../../kit.js").Tone>} */
const BREAKER_TONES = { closed: "good", half_open: "warn", open: "bad" };

/** Whether clients request batches in a lane. Other lanes, such as a provider's, use only the breaker. @param {any} lane */
export const isSized = ({ stats }) => Object.values(stats?.batches ?? {}).some(Boolean);

/** Adds the bounds to the lanes. A lane that has bounds but is not in use has no `stats`. @param {{lanes: any[], sizes_frozen: boolean}} list @param {any[]} bounds */
export function laneRows({ lanes, sizes_frozen }, bounds) {
  const rows = new Map(lanes.map((lane) => [lane.name, { ...lane, frozen: sizes_frozen }]));
  for (const { lane: name, ...sizes } of bounds) rows.set(name, { ...rows.get(name), name, ...sizes, bounded: true });
  return [...rows.values()];
}

/** @param {(visible: any[]) => void} onView @param {import("../../kit.js").Child} toolbar */
export const laneTable = (onView, toolbar) =>
  table({
    label: "Lanes",
    filter: "Filter lanes",
    sort: "lane",
    key: (lane) => lane.name,
    onView,
    toolbar,
    columns: [
      {
        id: "lane",
        title: "Lane",
        value: (lane) => lane.name,
        cell: identity,
      },
      {
        id: "size",
        title: "Batch size",
        numeric: true,
        value: size,
        cell: (lane) => [
          fmt.number(size(lane)),
          hasRange(lane) && h("div.sub", `${fmt.number(lane.min_size)} to ${fmt.number(lane.max_size)}`),
        ],
      },
      {
        id: "reason",
        title: "Why this size",
        value: reason,
        cell: (lane) => [
          reason(lane),
          isSized(lane) && h("div.sub", `${lane.law === "aimd" ? "AIMD" : fmt.words(lane.law)} controller`),
        ],
      },
      {
        id: "goodput",
        title: "Goodput",
        numeric: true,
        value: (lane) => lane.goodput,
        cell: (lane) => fmt.rate(lane.goodput),
      },
      {
        id: "concurrency",
        title: "Concurrency",
        numeric: true,
        optional: true,
        value: (lane) => (isSized(lane) ? lane.stats.concurrency : null),
      },
      { id: "queued", title: "Waiting", numeric: true, optional: true, value: (lane) => lane.queue?.length },
      {
        id: "calls",
        title: "Calls",
        numeric: true,
        value: ({ stats }) => stats?.calls,
        cell: ({ stats }) =>
          stats && [
            fmt.compact(stats.calls),
            stats.failed_calls > 0 && h("div.sub", `${fmt.compact(stats.failed_calls)} failed`),
          ],
      },
      {
        id: "breaker",
        title: "Breaker",
        value: ({ breaker }) => breaker?.state,
        cell: ({ breaker }) => breaker && badge(fmt.words(breaker.state), BREAKER_TONES[breaker.state]),
      },
    ],
    actions: (lane) => [
      {
        label: "Set bounds",
        scope: "admin",
        disabled: hasRange(lane) ? "" : "This lane has no batches.",
        run: () => setBounds(lane),
      },
      lane.bounded && { label: "Remove bounds", scope: "admin", danger: true, run: () => removeBounds(lane) },
    ],
    empty: {
      icon: "sliders",
      title: "No lanes yet",
      text: "Request a batch for an endpoint and report how its calls went. Tollgate then learns the best size.",
      command: curl("POST", "/v1/acquire_batch", { endpoint: "embeddings", count: 10 }),
    },
  });

/** @param {any} lane */
function identity({ name, node, prefix }) {
  const [plain, tenant] = name.split(/@(?=[0-9a-f]{16}$)/);
  const details = [
    prefix === "llm" && "LLM calls",
    node && `Node ${node}`,
    tenant && `Tenant ${tenant.slice(0, 6)}`,
  ].filter(Boolean);
  return [h("span.strong", userText(plain.replace(/^llm:/, ""))), h("div.sub", { title: name }, details.join(" · "))];
}

/** Whether a lane is an LLM provider's closed breaker. Each tenant has one for each model. @param {any} lane */
export const isHealthyProvider = (lane) => lane.prefix === "llm" && !hasRange(lane) && lane.breaker.state === "closed";

/** @param {any} lane */
const hasRange = (lane) => lane.bounded || isSized(lane);

/** @param {any} lane */
const size = (lane) => (isSized(lane) ? lane.stats.batch_size : null);

/** @param {any} lane */
function reason(lane) {
  if (!isSized(lane)) return lane.stats ? "Single calls only" : "No activity reported";
  if (lane.frozen) return "Frozen";
  if (size(lane) === lane.max_size) return "At the upper bound";
  if (size(lane) === lane.min_size && lane.bounded) return "At the lower bound";
  return REASONS[lane.stats.batch_size_reason] ?? "–";
}
