// The table of routes.
import { api, button, card, h, table, userText } from "../../kit.js";
import { ON_LIMIT, STRATEGIES, putRoute, removeRoute } from "./route-dialogs.js";

/** @param {any} [existing] */
async function edit(existing) {
  const { providers } = await api.get("/v1/providers");
  putRoute(
    providers.map((/** @type {any} */ { id }) => id),
    existing,
  );
}

/** @param {any} route */
const targets = ({ providers, strategy }) =>
  [...providers]
    .sort((a, b) => a.priority - b.priority)
    .map(({ id, model, priority, weight }) => {
      const rank = strategy === "priority" ? `priority ${priority}` : `weight ${weight}`;
      return h("div.row", userText(model ? `${id}/${model}` : id), h("span.muted.small", rank));
    });

/** @param {any} route */
const options = ({ translate, hedge, cache, deduplication }) =>
  [
    translate && "Translated",
    hedge && "Hedged",
    cache === false && "No cache",
    deduplication === false && "No deduplication",
  ]
    .filter(Boolean)
    .join(" · ");

export function routeCard() {
  const list = table({
    id: "routes",
    label: "Routes",
    key: (/** @type {any} */ route) => route.name,
    filter: "Filter routes",
    search: (route) => route.providers.map((/** @type {any} */ { id, model = "" }) => `${id}/${model}`).join(" "),
    sort: "name",
    pageSize: 10,
    columns: [
      {
        id: "name",
        title: "Route",
        value: (route) => route.name,
        cell: (route) => [h("span.strong", route.name), h("div.sub", options(route))],
      },
      { id: "providers", title: "Providers", wrap: true, cell: targets },
      { id: "strategy", title: "Strategy", value: (route) => STRATEGIES.get(route.strategy) },
      { id: "limit", title: "At a limit", value: (route) => ON_LIMIT.get(route.on_limit) },
    ],
    actions: (route) => [
      { label: "Edit", scope: "admin", run: () => edit(route) },
      { label: "Remove", scope: "admin", danger: true, run: () => removeRoute(route) },
    ],
    empty: {
      icon: "layers",
      title: "No routes",
      text: "Create one to spread calls over several providers, or to fail over between them.",
    },
  });
  const actions = button("Create route", { icon: "plus", small: true, scope: "admin", onclick: () => edit() });
  return { el: card({ title: "Routes", actions, flush: true }, list), set: list.set };
}
