// The overview's short lists. Each links to the page with the details.

import { badge, card, fmt, h, icon, labelPairs, link, meter, timeAgo, userText } from "../../kit.js";
import { reading, severityBadge } from "../alerts/metrics.js";
import { nameOf } from "../counters/describe.js";

/** @typedef {import("../../kit.js").Child} Child */
/** @typedef {{denied_limits: any[], denied_keys: any[]}} Denials */

const MAX_ROWS = 5;

/** @param {Child[]} rows @param {string} empty */
const list = (rows, empty) => (rows.length ? h("ul.overview-list", rows) : h("p.overview-quiet", icon("info"), empty));

/** @param {Denials} overview */
export function deniedCards(overview) {
  const text = "Denials in the last minute";
  const limits = ranking(overview.denied_limits, ({ name }) => link("limit", { name }, userText(name)));
  const keys = ranking(overview.denied_keys, ({ limit, key }) =>
    link("limit", { name: limit }, h("span.clip", h("bdi", key), h("span.muted", " · ", h("bdi", limit)))),
  );
  return [
    card({ title: "Limits that deny most", text, actions: link("limits", {}, "All limits"), flush: true }, limits),
    card({ title: "Keys denied most", text, actions: link("bucket", {}, "Look up a key"), flush: true }, keys),
  ];
}

/** @param {any[]} entries @param {(entry: any) => Child} title */
function ranking(entries, title) {
  const rows = entries
    .slice(0, MAX_ROWS)
    .map((entry) =>
      h(
        "li",
        { "data-key": String([entry.name, entry.limit, entry.key]) },
        title(entry),
        meter(entry.denials / entries[0].denials, { label: "Denials relative to the first row", tone: "bad" }),
        h("span.num", fmt.number(entry.denials)),
      ),
    );
  return list(rows, "No request was denied.");
}

/** @param {{counters: any[], steps: {failed: number}}} answer */
export function countersCard({ counters, steps }) {
  const rows = counters
    .slice(0, MAX_ROWS)
    .map((counter) =>
      h(
        "li",
        { "data-key": counter.id },
        h("span", link("counters", {}, nameOf(counter))),
        h("span.num", fmt.number(counter.commands)),
      ),
    );
  const failures = steps.failed > 0 && h("span.text-bad", ` · ${fmt.count(steps.failed, "step")} failed`);
  const text = ["Commands in the last five minutes", failures];
  return card(
    { title: "Busiest counters", text, actions: link("counters", {}, "Values and expiries"), flush: true },
    list(rows, "No command reached a counter."),
  );
}

/** @param {{members: any[], missing: any[], quorum: boolean}} overview */
export function nodesCard({ members, missing, quorum }) {
  const rows = members.map((member) => {
    const { id, url, leads, status } = member;
    return h(
      "li",
      h("span", h("b", `Node ${id}`), h("span.sub", url && userText(url.replace(/^\w+:\/\//, "")))),
      quorum && status && h("span.muted.small", `Leads ${fmt.count(leads, "shard")}`),
      h("span.num", fmt.rate(status && status.rates.allowed + status.rates.denied)),
      nodeBadge(member, missing.find(({ node }) => node === id)?.reason),
    );
  });
  return card(
    { title: "Nodes", actions: link("cluster", {}, "Details"), flush: true },
    list(rows, "This node has not joined a cluster."),
  );
}

/** @param {any} member @param {string | undefined} absence */
function nodeBadge({ status, duty }, absence) {
  if (!status) return badge(absence === "down" ? "Down" : "Not responding", "bad");
  if (duty !== "serving") return badge(fmt.words(duty), "warn");
  return status.ready && !status.problem
    ? badge("Serving", "good")
    : badge(status.ready ? "Degraded" : "Not ready", "warn");
}

/** @param {{alerts: any[], alerts_firing: number, quorum: boolean}} overview */
export function alertsCard({ alerts, alerts_firing, quorum }) {
  const rows = alerts
    .slice(0, MAX_ROWS)
    .map((alert) =>
      h(
        "li",
        h(
          "span",
          link("alerts", {}, reading(alert)),
          h("span.sub", userText([alert.rule, ...labelPairs(alert.labels)].join(" · "))),
        ),
        h("span.muted.small", timeAgo(alert.since_ms)),
        alert.silenced_by.length ? badge("Silenced") : severityBadge(alert),
      ),
    );
  const actions = link("alerts", {}, alerts_firing > MAX_ROWS ? `All ${alerts_firing} alerts` : "All alerts");
  return card(
    { title: "Firing alerts", actions, flush: true },
    list(rows, quorum ? "No alert is firing." : "Alerts are unknown without a quorum."),
  );
}
