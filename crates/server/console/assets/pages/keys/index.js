// Keys: all LLM keys for an administrator, or else the session's own.
import {
  api,
  badge,
  button,
  can,
  card,
  command,
  facts,
  fmt,
  h,
  href,
  link,
  meter,
  navigate,
  notice,
  pageHeader,
  session,
  table,
  timeAgo,
  update,
  userText,
} from "../../kit.js";
import { allowance, amount, isBudget, reservedNote, usedShare } from "../spend/amounts.js";
import { createKey, editKey, revokeKey, rotateKey } from "./dialogs.js";
/** @import { Column, Page } from "../../kit.js" */

export const styles = ["keys"];

/** @type {Column<any>[]} */
const COLUMNS = [
  { id: "name", title: "Key", value: (key) => key.name, cell: nameCell },
  {
    id: "team",
    title: "Team",
    value: (key) => key.team,
    cell: ({ team }) => link("spend", { team, by: "key" }, userText(team)),
  },
  { id: "used", title: "Budgets", width: "32%", wrap: true, value: mostUsed, cell: budgets },
  { id: "rates", title: "Rate limits", cell: rates },
  {
    id: "status",
    title: "Status",
    value: (key) => status(key)[0],
    cell: (key) => [
      badge(...status(key)),
      key.expires_ms > Date.now() && h("div.sub", `Expires ${fmt.relative(key.expires_ms)}`),
    ],
  },
  { id: "seen", title: "Last used", value: (key) => key.last_used_ms ?? 0, cell: lastUsed },
];

/** @param {Page} page */
export default function render(page) {
  /** @type {string[]} */
  let teams = [];
  const create = button("Create key", {
    kind: "primary",
    icon: "plus",
    scope: "admin",
    onclick: () => createKey(teams),
  });
  page.append(
    pageHeader({
      title: "Keys",
      text: "API keys for the LLM proxy, each with a team, budgets and rate limits.",
      actions: create,
    }),
  );
  if (!can("admin") && session.signed_in && can(["llm", "jobs"])) return appendOwnKey(page);

  const list = table({
    label: "Keys",
    key: (key) => key.name,
    filter: "Filter keys",
    search: (key) => key.models.join(" "),
    sort: "name",
    columns: COLUMNS,
    actions: (key) => [
      { label: "Edit limits", run: () => editKey(key) },
      { label: "Show spend", run: () => navigate(href("spend", { key: key.name, by: "model" })) },
      { label: "Rotate secret", run: () => rotateKey(key) },
      { label: "Revoke", danger: true, run: () => revokeKey(key) },
    ],
    empty: {
      icon: "key",
      title: "No keys yet",
      text: "Give each application its own key to see what it spends and to cap it.",
      command: command("keys", "create", "--team", "search", "--budget", "$500/month"),
    },
  });
  const open = notice(
    "warn",
    "Calls without a key are accepted",
    "They bypass these budgets until you ",
    link("access", {}, "require authentication"),
    ".",
  );
  open.hidden = true;
  page.append(open, card({ flush: true }, list));

  const show = (/** @type {any[]} */ keys) => {
    teams = [...new Set(keys.map((key) => key.team))];
    open.hidden = !keys[0]?.warnings.length;
    list.set(keys);
  };
  page.poll(loadKeys, show, { every: 5000, into: list });
}

/** Marks the limits that are in shadow mode, which the list of keys does not report. */
async function loadKeys() {
  /** @type {[{keys: any[]}, {limits: any[]}]} */
  const [{ keys }, { limits }] = await Promise.all([
    api.get("/v1/keys"),
    can("admin") ? api.get("/v1/limit_search", { search: "shadow", count: 1000 }) : { limits: [] },
  ]);
  const shadowed = new Set(limits.filter(({ shadow }) => shadow).map(({ name }) => name));
  for (const limit of keys.flatMap((key) => key.limits)) limit.shadow = shadowed.has(limit.name);
  return keys;
}

/** @param {any} limit */
const shadowNote = ({ shadow }) => shadow && h("div.small.text-warn", "Shadow mode: not enforced");

/** @param {Page} page */
function appendOwnKey(page) {
  const body = h("div.keys-own");
  page.append(
    card(
      {
        title: "Your key",
        text: "Only administrators see other keys.",
        actions: button("Show spend", { href: href("spend", { by: "model" }) }),
      },
      body,
    ),
  );
  const show = (/** @type {any} */ key) =>
    update(
      body,
      facts([
        ["Name", userText(key.key)],
        ["Team", userText(key.team ?? "None")],
        ["Models", models(key)],
        ["Budgets", budgets(key)],
        ["Rate limits", rates(key)],
      ]),
    );
  page.poll(() => api.get("/v1/budget"), show, { every: 5000, into: body });
}

/** @param {{models: string[]}} key */
function models({ models }) {
  return models.includes("*") ? "All models" : models.join(", ");
}

/** @param {any} key */
function nameCell(key) {
  const access = `${models(key)}${key.jobs ? " · batch jobs" : ""}`;
  return [link("spend", { key: key.name, by: "model" }, userText(key.name)), h("div.sub", userText(access))];
}

/** @param {{limits: any[]}} key */
function mostUsed({ limits }) {
  return Math.max(-1, ...limits.filter((limit) => isBudget(limit) && !limit.shadow).map(usedShare));
}

/** @param {{limits: any[]}} key */
function budgets({ limits }) {
  const lines = limits.filter(isBudget).map((limit) => {
    if (limit.spent === null)
      return h("div.small", `${allowance(limit)} for each ${limit.by.join(" and ")}`, shadowNote(limit));
    const owner = limit.scope === "key" ? "" : `${fmt.words(limit.scope)}: `;
    const text = `${owner}${amount(limit.spent, limit.unit)} of ${allowance(limit)}`;
    return h(
      "div",
      meter(usedShare(limit), { label: "Budget used", text, tone: limit.shadow ? "neutral" : undefined }),
      reservedNote(limit),
      shadowNote(limit),
    );
  });
  return lines.length ? h("div.stack.tight", lines) : h("span.muted", "None of its own");
}

/** @param {{limits: any[]}} key */
function rates({ limits }) {
  const lines = limits
    .filter((limit) => !isBudget(limit))
    .map((limit) => h("div", allowance(limit), shadowNote(limit), burstNote(limit)));
  return lines.length ? lines : h("span.muted", "None");
}

/** A key's own rate limits are token buckets, and `limit` is their capacity. @param {any} limit */
const burstNote = ({ name, limit }) =>
  /\.[rt]pm$/.test(name) && limit > 0 && h("div.sub", `in bursts of up to ${fmt.number(limit)}`);

/**
 * @param {any} key
 * @returns {[string, import("../../kit.js").Tone]}
 */
function status(key) {
  if (key.expires_ms && key.expires_ms <= Date.now()) return ["Expired", "neutral"];
  if (mostUsed(key) >= 1) return ["Budget used up", "bad"];
  return mostUsed(key) >= 0.8 ? ["Budget low", "warn"] : ["Active", "good"];
}

/**
 * The API records this time to within an hour.
 * @param {any} key
 */
function lastUsed({ last_used_ms }) {
  if (!last_used_ms) return h("span.muted", "Never");
  return Date.now() - last_used_ms < 3_600_000 ? "In the last hour" : timeAgo(last_used_ms);
}
