// The table of audit log entries.
import {
  api,
  button,
  card,
  command,
  commandBlock,
  download,
  fmt,
  h,
  link,
  query,
  table,
  toCsv,
  toJson,
  update,
  userText,
} from "../../kit.js";
import { actionOf, bucketOf, changesOf, searchText, showEntry, subjectOf } from "./entry.js";
/** @import { Column, Page } from "../../kit.js" */

/** The entries that are loaded at first, that one request can return, and that the cluster retains. */
const [RECENT, MAX_PAGE, RETAINED] = [100, 1000, 10_000];

/** @type {Column[]} */
const COLUMNS = [
  { id: "action", title: "Change", value: actionOf, cell: (entry) => h("span.strong", actionOf(entry)) },
  { id: "subject", title: "Subject", value: subjectOf, cell: subjectCell },
  {
    id: "by",
    title: "By",
    value: (entry) => entry.by,
    cell: (entry) => [userText(entry.by), h("div.sub", entry.address)],
  },
  { id: "time", title: "Time", value: (entry) => entry.number, cell: (entry) => fmt.dateTime(entry.at_ms) },
];

/** @param {Page} page */
export function auditLog(page) {
  /** @type {any[]} */
  let entries = [];
  // A filter searches the whole log.
  const wantsAll = () => Boolean(query.get("older") || query.get("audit.q"));
  let wanted = wantsAll() ? RETAINED : RECENT;
  const coverage = h("div.row");
  /** @type {ReturnType<typeof table>} */
  const list = table({
    id: "audit",
    label: "Audit log",
    key: (entry) => entry.number,
    filter: "Filter changes",
    search: searchText,
    sort: "-time",
    columns: COLUMNS,
    toolbar: [button("Export CSV", { icon: "download", onclick: () => exportCsv(list.rows()) }), coverage],
    actions: (entry) => [{ label: "Show details", run: () => showEntry(entry) }],
    empty: {
      icon: "clock",
      title: "No changes yet",
      text: "Create a limit or a token, and the change appears here with its author.",
    },
  });
  const content = h("div.stack", card({ flush: true }, list), commandBlock(command("audit", "--last", RECENT)));

  page.onQuery(() => {
    if (wanted === RETAINED || !wantsAll()) return;
    [entries, wanted] = [[], RETAINED];
    poll.refresh();
  });
  const loadOlder = () => query.set({ older: 1 });

  const show = (/** @type {any[]} */ loaded) => {
    list.set((entries = loaded));
    const isPartial = wanted === RECENT && entries.length === RECENT;
    update(
      coverage,
      isPartial && [button("Load all", { onclick: loadOlder }), h("span.muted.small", `Showing the latest ${RECENT}`)],
    );
  };
  const poll = page.poll(() => withNewer(entries, wanted), show, { every: 5000, into: list });
  return content;
}

/** Returns the latest entries, and reads only as far back as those already known. @param {any[]} known @param {number} wanted */
async function withNewer(known, wanted) {
  /** @type {any[]} */
  const newer = [];
  while (newer.length < wanted) {
    const limit = newer.length ? MAX_PAGE : RECENT;
    const { entries } = await api.get("/v1/audit", { limit, before: newer.at(-1)?.number });
    const unknown = entries.filter((/** @type {any} */ entry) => entry.number > (known[0]?.number ?? -1));
    newer.push(...unknown);
    if (unknown.length < limit) break;
  }
  return [...newer, ...known].slice(0, wanted);
}

/** @param {any} entry */
function subjectCell(entry) {
  const subject = userText(subjectOf(entry));
  const isLimit = /^(limit_created$|limit_changed$|credits_granted$|bucket_)/.test(entry.action);
  const edits = entry.before && entry.after ? changesOf(entry) : [];
  const summary =
    bucketOf(entry) || edits.map(({ field, before, after }) => `${field} ${before} → ${after}`).join(", ");
  return [
    isLimit ? link("limit", { name: entry.subject }, subject) : subject,
    summary && h("div.sub", userText(summary)),
  ];
}

/** @param {any[]} entries */
function exportCsv(entries) {
  const rows = entries.map(({ number, at_ms, by, address, action, subject, before, after }) => {
    const states = [before, after].map((state) => (state ? toJson(state) : ""));
    return [number, new Date(at_ms).toISOString(), by, address ?? "", action, subject, ...states];
  });
  download("audit.csv", toCsv([["number", "time", "by", "address", "action", "subject", "before", "after"], ...rows]));
}
