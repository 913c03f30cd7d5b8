// The table of API tokens.
import {
  api,
  badge,
  button,
  card,
  command,
  fmt,
  h,
  labelChips,
  notice,
  session,
  table,
  timeAgo,
  update,
  userText,
} from "../../kit.js";
import { createToken, revokeToken } from "./dialogs.js";
/** @import { Column, Page } from "../../kit.js" */

/** The API records a token's last use to within an hour. */
const USE_PRECISION_MS = 3_600_000;

/** @type {Column[]} */
const COLUMNS = [
  { id: "name", title: "Token", value: (token) => token.name, cell: nameCell },
  {
    id: "scopes",
    title: "Scopes",
    width: "15%",
    value: (token) => token.scopes.join(" "),
    cell: (token) => scopeBadges(token.scopes),
  },
  { id: "binding", title: "Restricted to", wrap: true, cell: binding },
  {
    id: "created",
    title: "Created",
    optional: true,
    value: (token) => token.created_ms,
    cell: (token) => timeAgo(token.created_ms),
  },
  { id: "used", title: "Last used", value: (token) => token.last_used_ms, cell: lastUsed },
  { id: "expires", title: "Expires", value: (token) => token.expires_ms, cell: expiry },
];

/** @param {Page} page */
export function tokenList(page) {
  /** @type {any[]} */
  let admins = [];
  const list = table({
    label: "Tokens",
    key: (token) => token.id,
    filter: "Filter tokens",
    search: ({ id, prefixes, labels }) =>
      [id, ...prefixes, ...Object.entries(labels).map((pair) => pair.join("="))].join(" "),
    sort: "name",
    columns: COLUMNS,
    actions: (token) => [{ label: "Revoke", danger: true, run: () => revokeToken(token, admins) }],
    empty: {
      icon: "shield",
      title: "No tokens yet",
      text: "Give each application its own token, with only the scopes that it needs.",
      command: command("tokens", "create", "--name", "shop", "--scope", "acquire"),
    },
  });
  const warning = h("div", { hidden: true });
  const content = h("div.stack", warning, card({ flush: true }, list));

  const show = (/** @type {{tokens: any[]}} */ { tokens }) => {
    admins = tokens.filter((token) => token.scopes.includes("admin") && !hasExpired(token));
    warning.hidden = session.signed_in;
    update(warning, openNotice(admins.length > 0));
    list.set(tokens);
  };
  page.poll(() => api.get("/v1/tokens"), show, { every: 5000, into: list });
  return content;
}

/** @param {boolean} hasAdmin */
function openNotice(hasAdmin) {
  const onclick = () => createToken({ name: "admin", scopes: ["admin"] });
  return notice(
    "warn",
    "Anyone who can reach this node has full access",
    hasAdmin
      ? ["Remove the ", h("code", "auth"), " setting from the node's configuration to require tokens."]
      : h(
          "div.row",
          "The first admin token ends anonymous access.",
          button("Create admin token", { small: true, onclick }),
        ),
  );
}

/** @param {string[]} scopes */
export function scopeBadges(scopes) {
  return h(
    "div.row",
    scopes.map((scope) => badge(scope, scope === "admin" ? "info" : "neutral")),
  );
}

/** @param {{scopes: string[], prefixes: string[], labels: Record<string, string>}} token */
export function binding({ scopes, prefixes, labels }) {
  const hasLabels = Object.keys(labels).length > 0;
  // Limits are meant to hold for these tokens. An admin can change them anyway.
  const needsPrefix = hasLabels || (scopes.includes("acquire") && !scopes.includes("admin"));
  if (!needsPrefix && !prefixes.length) return h("span.muted", "Unrestricted");
  return [
    hasLabels && labelChips(labels),
    prefixes.length
      ? h("div", { class: hasLabels && "sub" }, userText(`Prefix ${prefixes.join(", ")}`))
      : h("div.small.text-warn", "Any prefix, so it can evade its limits"),
  ];
}

/** @param {any} token */
function nameCell({ id, name }) {
  return [
    h("div.strong", userText(name)),
    h("div.sub", h("span.mono", id), id === session.token_id && " · this session"),
  ];
}

/** @param {any} token */
function lastUsed({ last_used_ms }) {
  if (!last_used_ms) return h("span.muted", "Never");
  return Date.now() - last_used_ms < USE_PRECISION_MS ? "In the last hour" : timeAgo(last_used_ms);
}

/** @param {any} token */
function hasExpired({ expires_ms }) {
  return expires_ms !== null && expires_ms <= Date.now();
}

/** @param {any} token */
function expiry(token) {
  if (hasExpired(token)) return badge("Expired", "bad");
  // A lifetime can end beyond the range of a date.
  const end = new Date(Number(token.expires_ms ?? NaN)).getTime();
  return Number.isNaN(end) ? h("span.muted", "Never") : fmt.relative(end);
}
