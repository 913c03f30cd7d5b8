// Shows a decision, the reasons for it, and the HTTP exchange.

import {
  badge,
  button,
  can,
  card,
  codeBlock,
  curl,
  fmt,
  h,
  notice,
  session,
  table,
  tabs,
  toJson,
  update,
  withCode,
} from "../../kit.js";
import { DEFAULT_PREFIX, bucketHref, limitLink, usage, verdict } from "../limits/describe.js";
import { heldPermits } from "./permits.js";

/** @typedef {{status: number, headers: Headers, data: any}} Reply */
/** @typedef {{request: any, response: Reply, explanation: {limits: any[], warnings: string[]}, isPeek: boolean}} Exchange */

/** @param {any} limit */
const reasonsOf = (limit) => limit.reasons.join("; ");

/** @param {import("../../kit.js").Page} page */
export function resultView(page) {
  const [head, http] = [h("div.stack", { role: "status" }), h("div.stack")];
  const permits = heldPermits(page);
  const matched = matchTable();
  const others = mismatchTable();
  const why = [
    card({ title: "Matching limits", flush: true }, matched),
    card({ title: "Limits that did not match", flush: true }, others),
  ];
  const details = tabs({
    label: "Details",
    tabs: [
      { id: "why", title: "Why", content: why },
      { id: "http", title: "Headers and curl", content: { el: http } },
    ],
  });

  /** @param {Exchange} exchange */
  function set(exchange) {
    const { request, response, explanation } = exchange;
    permits.add(request, response.data);
    const states = new Map(response.data?.limits?.map((/** @type {any} */ state) => [state.name, state]));
    matched.set(
      explanation.limits.filter((limit) => limit.matched).map((limit) => ({ ...limit, state: states.get(limit.name) })),
    );
    others.set(explanation.limits.filter((limit) => !limit.matched).sort((a, b) => distance(a) - distance(b)));

    const warnings = explanation.warnings.map((warning) => h("p.sentence", withCode(warning)));
    update(head, decision(exchange), warnings.length > 0 && notice("warn", "Check this request", warnings));
    update(
      http,
      codeBlock(curl("POST", "/v1/acquire", request), { title: "Request" }),
      codeBlock([...response.headers].map((header) => header.join(": ")).join("\n"), { title: "Response headers" }),
      codeBlock(toJson(response.data, 2), { title: "Response body" }),
    );
  }

  return { el: h("div.stack", head, permits, details), set };
}

const matchTable = () =>
  table({
    id: "matched",
    label: "Matching limits",
    key: (limit) => limit.name,
    sort: "result",
    pageSize: 10,
    columns: [
      {
        id: "name",
        title: "Limit",
        wrap: true,
        value: (limit) => limit.name,
        cell: (limit) => [limitLink(limit.name), h("div.sub", reasonsOf(limit))],
      },
      {
        id: "usage",
        title: "Usage",
        width: "30%",
        cell: ({ state }) => (state && !state.undecided ? usage(state, state.unit) : null),
      },
      {
        id: "result",
        title: "Result",
        width: "18%",
        value: ({ state }) => state && Number(state.allowed),
        cell: ({ state }) => state && verdict(state),
      },
    ],
    empty: { icon: "gauge", title: "No limit matches this request" },
  });

const mismatchTable = () =>
  table({
    label: "Limits that did not match",
    key: (limit) => limit.name,
    filter: "Filter limits",
    pageSize: 8,
    columns: [
      {
        id: "name",
        title: "Limit",
        width: "30%",
        value: (limit) => limit.name,
        cell: (limit) => limitLink(limit.name),
      },
      { id: "why", title: "Why not", wrap: true, value: reasonsOf },
    ],
    empty: { icon: "check", title: "There are no other limits" },
  });

/** Ranks near misses first, so that a typo is visible among thousands of limits. @param {any} limit */
const distance = (limit) => (/case-sensitive|did you mean/.test(reasonsOf(limit)) ? 0 : limit.reasons.length);

/** @param {Exchange} exchange */
function decision({ request, response: { status, data }, isPeek }) {
  const isFree = isPeek || (request.cost === 0 && !request.costs);
  const outcome = data?.allowed ? "allowed" : status === 429 ? "denied" : "rejected";
  const title = status === 503 ? "Unavailable" : fmt.words(isFree ? `would be ${outcome}` : outcome);
  const key = {
    prefix: request.prefix ?? DEFAULT_PREFIX,
    labels: { ...request.labels, ...session.labels, endpoint: request.endpoint },
  };
  return card(
    {},
    h(
      "div.row.between",
      h(
        "div.row",
        h("h2.limits-verdict", { class: data?.allowed ? "text-good" : "text-bad" }, title),
        badge(`HTTP ${status}`),
        data?.degraded && badge("No quorum", "warn"),
      ),
      h("div.row", can("read") && button("Open bucket", { small: true, icon: "bucket", href: bucketHref(key) })),
    ),
    h("p.muted.sentence", consequence(data, isFree), ` Sent at ${fmt.time(Date.now())}.`),
  );
}

/** @param {any} data @param {boolean} isFree */
function consequence(data, isFree) {
  if (!data?.limits) return withCode(`${data?.detail ?? "The node made no decision"}.`);
  if (data.allowed)
    return isFree || !data.limits.length
      ? "Nothing was charged."
      : `It matched ${fmt.count(data.limits.length, "limit")}.`;
  if (data.retry_after_ms == null) return "A ban matches this request, so a retry cannot succeed.";
  return `Retry after ${fmt.duration(data.retry_after_ms)}. Nothing was charged.`;
}
