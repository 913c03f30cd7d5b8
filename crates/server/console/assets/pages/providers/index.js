// Providers: headroom, circuit breakers, cost and savings, and the routes.
import {
  api,
  button,
  can,
  card,
  command,
  emptyState,
  fmt,
  h,
  href,
  notice,
  pageHeader,
  session,
  stats,
  update,
} from "../../kit.js";
import { dollars, sum } from "../spend/amounts.js";
import { modelTable } from "./model-table.js";
import { providerCard } from "./provider-card.js";
import { addProvider, clearCache } from "./provider-dialogs.js";
import { routeCard } from "./route-card.js";
import { cachedCount, errorCount, usageLoader } from "./usage.js";

export const styles = ["providers"];

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const actions = [
    button("Clear cache", { scope: "admin", onclick: clearCache }),
    button("Add provider", { kind: "primary", icon: "plus", scope: "admin", onclick: addProvider }),
  ];
  page.append(
    pageHeader({
      title: "Providers",
      text: "The LLM APIs behind the proxy. Totals cover all nodes, each since it started.",
      actions,
    }),
  );
  if (session.bound || !can("read")) return page.append(restricted());

  const [summary, cards, models, routes] = [h("div.stack"), h("div.grid"), modelTable(), routeCard()];
  const details = h("div.stack", cards, card({ title: "Models", flush: true }, models), routes);
  const body = h("div.stack", summary, details);
  page.append(body);

  const loadUsage = usageLoader();
  page.poll(
    () => Promise.all([loadUsage(), api.get("/v1/routes")]),
    ([usage, routeList]) => {
      details.hidden = !usage.usages.length;
      update(summary, details.hidden ? noProviders() : [incomplete(usage.missing), totals(usage.models)]);
      update(cards, usage.usages.map(providerCard));
      models.set(usage.models);
      routes.set(routeList.routes);
    },
    { every: 3000, into: body },
  );
}

/** @param {any[]} models */
function totals(models) {
  const total = (/** @type {string} */ name) => sum(models, (model) => model[name]);
  const [calls, errors] = [total("calls"), sum(models, errorCount)];
  const [cached, shared] = [sum(models, cachedCount), sum(models, (model) => model.sources.shared)];
  return stats([
    {
      label: "Calls",
      value: fmt.compact(calls),
      hint: `${fmt.compact(errors)} failed, ${fmt.compact(total("rescued"))} rescued by a retry`,
    },
    { label: "Cost", value: dollars(total("cost_micros")), hint: `${fmt.compact(total("tokens"))} tokens` },
    {
      label: "Reused responses",
      value: fmt.percent((cached + shared) / calls),
      hint: `${fmt.compact(cached)} cached, ${fmt.compact(shared)} deduplicated`,
    },
    {
      label: "Estimated savings",
      value: dollars(savings(models)),
      hint: `${fmt.compact(total("tokens_saved"))} tokens saved`,
    },
  ]);
}

/**
 * Values the saved tokens at the average price that was paid for their model.
 * @param {any[]} models
 */
const savings = (models) =>
  sum(models, ({ model, tokens_saved }) => {
    const paid = tokens_saved ? models.filter((other) => other.model === model) : [];
    return (Number(tokens_saved) * sum(paid, (other) => other.cost_micros)) / (sum(paid, (other) => other.tokens) || 1);
  });

/** @param {number[]} nodes */
const incomplete = (nodes) =>
  nodes.length > 0 &&
  notice(
    "warn",
    "These figures are incomplete",
    `They omit the calls and breakers of node ${nodes.join(" and node ")}.`,
  );

const noProviders = () =>
  card(
    {},
    emptyState({
      icon: "plug",
      title: "No providers yet",
      text: "Add OpenAI, Anthropic or your own server. Tollgate keeps all calls within its limits and records their cost.",
      command: command("providers", "add", "openai", "--api-key-file", "openai.key", "--rpm", "500"),
    }),
  );

const restricted = () =>
  card(
    {},
    emptyState({
      icon: "lock",
      title: "Providers are shared by all tenants",
      text: "This page needs a token with the read scope that is not bound to a prefix or label.",
      action:
        can(["read", "llm", "jobs"]) &&
        button("Show your spend by provider", { href: href("spend", { by: "provider" }) }),
    }),
  );
