// Alerts: what is firing, what is silenced, and who is notified.

import { api, button, card, fmt, h, link, notice, pageHeader, stats, tabs, update } from "../../kit.js";
import { silence } from "./actions.js";
import { firingTable, historyTable, silenceTable } from "./lists.js";
import { outboxTable, receiverTable, routeTable, ruleRows, ruleTable } from "./routing.js";

/**
 * @typedef {Record<"firing" | "recent" | "waiting" | "undelivered" | "receivers", any[]>
 *   & Record<"more_firing" | "more_waiting", number>} Alerts
 */

/** Rules and routes change only when the node reloads its configuration. */
const RULES_EVERY_MS = 15_000;

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const summary = h("div.stack");
  const [firing, history, silences] = [firingTable(), historyTable(), silenceTable()];
  const [rules, routes, receivers, outbox] = [ruleTable(), routeTable(), receiverTable(), outboxTable()];
  const routing = h(
    "div.stack",
    h(
      "div.grid",
      card({ title: "Receivers", text: "The destinations in this node's configuration.", flush: true }, receivers),
      card({ title: "Routes", text: "The first match replaces the rule's own receivers.", flush: true }, routes),
    ),
    card({ title: "Undelivered notifications", flush: true }, outbox),
  );
  const create = button("New silence", { icon: "plus", scope: "admin", onclick: () => silence({ rule: "" }) });
  page.append(
    pageHeader({ title: "Alerts", text: "What needs attention, and who is notified.", actions: create }),
    summary,
    tabs({
      label: "Alert views",
      tabs: [
        { id: "firing", title: "Firing", content: card({ flush: true }, firing) },
        { id: "history", title: "History", content: card({ flush: true }, history) },
        { id: "silences", title: "Silences", content: card({ flush: true }, silences) },
        { id: "rules", title: "Rules", content: card({ flush: true }, rules) },
        { id: "routing", title: "Routing", content: routing },
      ],
    }),
  );

  page.poll(
    () => Promise.all([api.get("/v1/alerts"), api.get("/v1/silences")]),
    (/** @type {[Alerts, any]} */ [alerts, silenced]) => {
      update(
        summary,
        tiles(alerts, silenced.silences),
        alerts.more_firing > 0 && notice("info", `The list omits ${fmt.count(alerts.more_firing, "firing alert")}`),
      );
      firing.set(alerts.firing);
      history.set(alerts.recent);
      silences.set(silenced.silences);
      outbox.set([...alerts.waiting, ...alerts.undelivered]);
      receivers.set(
        alerts.receivers.map((name) => ({
          name,
          pending: alerts.waiting.filter(({ receiver }) => receiver === name).length,
        })),
      );
    },
  );
  page.poll(
    () => api.get("/v1/alerts/rules"),
    (/** @type {{rules: any[], routes: any[]}} */ policy) => {
      rules.set(policy.rules.flatMap(ruleRows));
      routes.set(policy.routes.map((route, index) => ({ name: `Route ${index + 1}`, ...route })));
    },
    { every: RULES_EVERY_MS, into: [rules, routes] },
  );
}

/** @param {Alerts} alerts @param {any[]} silences */
function tiles({ firing, more_firing, waiting, more_waiting, undelivered, receivers }, silences) {
  const critical = firing.filter((alert) => alert.severity === "critical").length;
  const silenced = firing.filter((alert) => alert.silenced_by.length).length;
  return stats([
    {
      label: "Firing",
      value: fmt.number(firing.length + more_firing),
      hint: firing.length ? `${critical} critical` : "All clear",
      tone: critical ? "bad" : firing.length ? "warn" : undefined,
    },
    { label: "Silences", value: fmt.number(silences.length), hint: `Muting ${fmt.count(silenced, "alert")}` },
    {
      label: "Receivers",
      value: fmt.number(receivers.length),
      hint: receivers.join(", ") || link("alerts", { tab: "routing" }, "Set up notifications"),
    },
    {
      label: "Pending notifications",
      value: fmt.number(waiting.length + more_waiting),
      hint: undelivered.length ? h("span.text-bad", `${undelivered.length} abandoned`) : "None abandoned",
    },
  ]);
}
