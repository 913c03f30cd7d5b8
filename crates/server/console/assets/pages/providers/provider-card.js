// One provider: its health, its headroom and its totals.
import { badge, card, fmt, h, href, menu, meter, navigate, notice, userText } from "../../kit.js";
import { accountProblem } from "../alerts/metrics.js";
import { dollars, sum } from "../spend/amounts.js";
import { editProvider, removeProvider, setPrice } from "./provider-dialogs.js";
import { KINDS, LIMITS, errorCount } from "./usage.js";
/** @import { Usage } from "./usage.js" */

/** @param {Usage} usage */
export function providerCard(usage) {
  const { provider, models, limits } = usage;
  const actions = menu(`Actions for ${provider.id}`, [
    { label: "Edit", scope: "admin", run: () => editProvider(provider) },
    { label: "Set a price", scope: "admin", run: () => setPrice(provider) },
    { label: "Show spend", run: () => navigate(href("spend", { provider: provider.id, by: "model" })) },
    { label: "Remove", scope: "admin", danger: true, run: () => removeProvider(provider) },
  ]);
  const totals = [
    ["Calls", fmt.compact(sum(models, (model) => model.calls))],
    ["Errors", fmt.compact(sum(models, errorCount))],
    ["Tokens", fmt.compact(sum(models, (model) => model.tokens))],
    ["Cost", dollars(sum(models, (model) => model.cost_micros))],
  ];
  return card(
    { title: provider.id, actions: [provider.private && badge("Private"), health(usage), actions] },
    h(
      "div.stack.providers-body",
      h("div.muted.small", userText(`${KINDS.get(provider.kind)} · ${provider.base_url}`)),
      h(
        "dl.providers-totals",
        totals.map(([name, value]) => h("div", h("dt.muted.small", name), h("dd.num", value))),
      ),
      provider.status !== "ready" &&
        notice("bad", "This node cannot use the provider's credentials", "Edit the provider and enter its API key."),
      usage.accountProblems.map((cause) =>
        notice("bad", "Calls to this provider fail", `${accountProblem(cause)[1]} A successful call ends this notice.`),
      ),
      breakers(usage),
      limits.map((limit) => headroom(provider, limit)),
      !limits.length &&
        h("p.muted", "No limits. Enter those of your account, so that calls wait instead of being rejected."),
    ),
  );
}

/** @param {Usage} usage */
function health({ provider, models, lanes, limits, accountProblems }) {
  const states = lanes.map((lane) => lane.breaker.state);
  if (provider.status !== "ready") return badge("Needs its API key", "bad");
  if (accountProblems.length) return badge(accountProblem(accountProblems[0])[0], "bad");
  if (states.includes("open")) return badge("Breaker open", "bad");
  if (states.includes("half_open")) return badge("Breaker probing", "warn");
  if (limits.some(({ used, capacity }) => used >= capacity)) return badge("At its limit", "warn");
  if (models.some((model) => model.degraded)) return badge("Slower than usual", "warn");
  return models.length ? badge("Breaker closed", "good") : badge("No calls yet");
}

/** @param {Usage} usage */
function breakers({ provider, lanes }) {
  const open = lanes.filter((lane) => lane.breaker.state === "open");
  const line = (/** @type {any} */ lane) =>
    h("div", userText(lane.endpoint.slice(provider.id.length + 1).replace(/@[0-9a-f]{16}$/, ", for one tenant")));
  return (
    open.length > 0 &&
    notice(
      "bad",
      "Paused after repeated failures",
      open.slice(0, 3).map(line),
      open.length > 3 && `and ${open.length - 3} more`,
    )
  );
}

/**
 * @param {any} provider
 * @param {Usage["limits"][number]} limit
 */
function headroom(provider, { kind, used, capacity }) {
  const title = LIMITS.get(kind) ?? `Requests per ${fmt.duration(Number(provider.limits.time_window) * 1000)}`;
  const figures = [
    `${fmt.compact(used)} of ${fmt.compact(capacity)}`,
    h("span.muted", ` · ${fmt.compact(capacity - used)} free`),
  ];
  return h(
    "div.providers-limit",
    h("div.row.between.small", title, h("span.num", figures)),
    meter(used / capacity, { label: title }),
  );
}
