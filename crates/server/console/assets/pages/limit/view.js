// A limit's definition, traffic and recent decisions.

import {
  ApiError,
  api,
  button,
  can,
  card,
  facts,
  fmt,
  h,
  href,
  link,
  menu,
  navigate,
  pageHeader,
  query,
  toJson,
  update,
  userText,
} from "../../kit.js";
import { limitActions, whyReadOnly } from "../limits/changes.js";
import { recentDecisions } from "../limits/decisions.js";
import {
  algorithm,
  allowanceWithBurst,
  amount,
  badges,
  countedBy,
  exceptionsOf,
  limitLink,
  scope,
  summary,
} from "../limits/describe.js";
import { FALLBACKS } from "./draft.js";
import { findingsOf, reachNotice, reachOf } from "./reach.js";
import { traffic } from "./traffic.js";

const PARENT = { page: "limits", title: "Limits" };

/** Thousands of limits can replace one, so only the first are listed. */
const MAX_REPLACING = 5;

/** The editor lists all plans, of which a limit can have 1,000. */
const MAX_PLANS = 8;

/** @param {import("../../kit.js").Page} page @param {string} name */
export function render(page, name) {
  const header = h("div", pageHeader({ title: name, parent: PARENT }));
  const [reach, body, details] = [h("div", { role: "status" }), h("div.stack"), h("div")];
  const isJustSaved = Boolean(query.get("saved"));
  query.set({ saved: null });
  /** @type {string | undefined} */
  let unit;
  page.append(header, reach, body);

  function start() {
    const definition = card({ title: "Definition" }, details);
    update(
      body,
      can("read")
        ? [
            traffic(page, { limit: name }, { aside: definition, unit: () => unit }),
            recentDecisions(page, { limit: name }),
          ]
        : definition,
    );
  }

  let reviewed = "";
  /** Reviews each definition once. Without a finding, the result matters only to its author. @param {any} limit */
  async function review(limit) {
    const text = toJson(limit);
    if (text === reviewed || whyReadOnly(name)) return;
    reviewed = text;
    const found = await reachOf(limit);
    if (text === reviewed) update(reach, found && (isJustSaved || findingsOf(found).length > 0) && reachNotice(found));
  }

  page.poll(
    () => Promise.all([find(name), api.get("/v1/limit_search", { replacing: name, count: MAX_REPLACING })]),
    ([limit, replacing]) => {
      review(limit);
      unit = limit.unit;
      update(
        header,
        pageHeader({
          title: name,
          parent: PARENT,
          text: summary(limit),
          badges: badges(limit),
          actions: actions(limit),
        }),
      );
      update(details, definitionOf(limit, replacing));
      if (!body.contains(details)) start();
    },
    {
      into: body,
      every: 5000,
      onError(error) {
        if (error.status === 404) update(header, pageHeader({ title: name, parent: PARENT }));
        return false;
      },
    },
  );
}

/** Uses the search, because it also reports the limit's source. @param {string} name */
async function find(name) {
  const [limit] = (await api.get("/v1/limit_search", { first: name, count: 1 })).limits;
  if (limit?.name !== name) throw new ApiError(404, { detail: "This limit does not exist. It may have been deleted." });
  return limit;
}

/** @param {any} limit */
function actions(limit) {
  const { name } = limit;
  const exportUsage = async () => (await import("./export.js")).exportUsage(limit);
  const more = limitActions(limit, () => navigate(href("limits"))).filter(({ label }) => label !== "Edit");
  return [
    limit.record && button("Export usage", { icon: "download", scope: "read", onclick: exportUsage }),
    button("Try it", { icon: "play", scope: "acquire", href: href("try", { example: name }) }),
    button("Edit", {
      kind: "primary",
      icon: "edit",
      scope: "admin",
      disabled: whyReadOnly(name),
      href: href("limit", { name, edit: 1 }),
    }),
    menu("More actions", more),
  ];
}

/** @param {any} limit @param {{limits: any[], total: number}} replacing */
function replacedBy({ name, shadow }, { limits, total }) {
  const awaitsEnforcement = !shadow && limits.some((other) => other.shadow);
  const more = fmt.count(total - limits.length, "more limit");
  return [
    limits.map((other) => h("div.row", limitLink(other.name), badges(other))),
    total > limits.length && link("limits", { q: `replaces=${name}` }, more),
    h("div.muted", "For the requests that they match", awaitsEnforcement && ", unless they are in shadow mode"),
  ];
}

/** @param {{label: string, values?: Record<string, number>}} rateBy @param {string} [unit] */
function plansOf({ label, values }, unit) {
  if (!values) return `The label ${label} holds the rate`;
  const plans = Object.entries(values).sort(([, a], [, b]) => Number(a) - Number(b));
  return [
    plans
      .slice(0, MAX_PLANS)
      .map(([plan, rate]) => h("div", userText(`${label}=${plan}`), h("div.sub", amount(rate, unit)))),
    plans.length > MAX_PLANS && h("div.muted", fmt.count(plans.length - MAX_PLANS, "more plan")),
  ];
}

/** @param {any} limit @param {{limits: any[], total: number}} replacing */
function definitionOf(limit, replacing) {
  const { source, slices, unit, replaces = [] } = limit;
  const exceptions = exceptionsOf(limit).map((match, index) =>
    h("div", index > 0 && h("div.muted", "or"), scope({ match })),
  );
  const origin = source === "file" ? "Configuration file" : "API or console";
  return facts([
    ["Applies to", scope(limit)],
    exceptions.length > 0 && ["Except", exceptions],
    replaces.length > 0 && ["Replaces", replaces.map((/** @type {string} */ other) => h("div", limitLink(other)))],
    replacing.total > 0 && ["Replaced by", replacedBy(limit, replacing)],
    ["Allows", allowanceWithBurst(limit)],
    limit.rate_by && ["Plans", plansOf(limit.rate_by, unit)],
    ["Counted by", countedBy(limit)],
    limit.scope === "region" && ["Regions", "Each region has the full limit"],
    ["Algorithm", algorithm(limit)],
    limit.anchor && ["Month starts", `On the day in the label ${limit.anchor}`],
    limit.lockout && ["Lockout", limit.lockout.join(", then ")],
    limit.warn_at && ["Warns at", `${limit.warn_at.join("%, ")}%`],
    limit.record && ["Usage", "Recorded for each key"],
    ["Without a quorum", FALLBACKS.find(([value]) => value === limit.on_unavailable)?.[1]],
    limit.algorithm === "concurrency" && ["Permit lifetime", limit.ttl],
    limit.consistency === "eventual" && ["Consistency", "Eventual"],
    limit.max_debt != null && ["Maximum debt", amount(limit.max_debt, unit)],
    limit.max_loss != null && ["Maximum loss", amount(limit.max_loss, unit)],
    slices && ["Client slices", `Valid for ${slices.ttl}`],
    limit.shared_strict && ["Decided in", "Redis"],
    ["Defined in", source === "provider" ? link("providers", {}, "Provider settings") : origin],
  ]);
}
