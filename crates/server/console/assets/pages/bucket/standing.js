// The live state of a key's buckets.

import { api, badge, card, commandBlock, curl, fmt, h, labelChips, notice, route, table, update } from "../../kit.js";
import {
  algorithm,
  badges,
  briefScope,
  isBan,
  isStored,
  limitLink,
  terms,
  usage,
  usedShare,
} from "../limits/describe.js";
import { isRegional, regionText, regionsOf } from "../limits/regions.js";

/** @typedef {import("../limits/describe.js").Key} Key */
/** @typedef {{definition: any, bucket: any, conditions: string[], region?: string, isUnlisted?: boolean}} Row */

/** An empty label value selects a bucket of its own, so it stays in the query. @param {Key} key @param {string} [limit] */
export const bucketPath = ({ prefix, labels }, limit) =>
  `${limit ? route`/v1/buckets/${limit}` : "/v1/buckets"}?${new URLSearchParams({ prefix, ...labels })}`;

/** Returns the milliseconds until one unit is available. @param {Row} row */
const waitOf = ({ bucket }) => Number(bucket.retry_after_ms ?? Infinity);

/** @type {import("../../kit.js").Column<Row>[]} */
const COLUMNS = [
  {
    id: "name",
    title: "Limit",
    width: "28%",
    wrap: true,
    value: ({ bucket }) => bucket.name,
    cell: ({ definition, region }) => [
      h("div.row", limitLink(definition.name), badges(definition), region !== undefined && badge(regionText(region))),
      h("div.sub", terms(definition)),
      !isBan(definition) && h("div.sub", algorithm(definition)),
    ],
  },
  { id: "scope", title: "Applies to", width: "20%", cell: ({ definition }) => briefScope(definition) },
  {
    id: "used",
    title: "Usage",
    width: "20%",
    value: ({ bucket }) => usedShare(bucket),
    cell: ({ bucket, definition }) => usage(bucket, definition.unit),
  },
  { id: "wait", title: "Passes", width: "13%", value: waitOf, cell: passes },
  {
    id: "full",
    title: "Full again",
    value: ({ bucket }) => bucket.reset_after_ms,
    cell: ({ bucket }) => (bucket.reset_after_ms ? `in ${fmt.duration(bucket.reset_after_ms)}` : null),
  },
];

/** @param {import("../../kit.js").Page} page @param {Key} key @param {string} limit A limit to include in any case. */
export function standing(page, key, limit) {
  const summary = h("div.stack");
  const list = table({
    label: "Buckets",
    key: ({ bucket, region }) => (region ? `${bucket.name} in ${region}` : bucket.name),
    columns: COLUMNS,
    filter: "Filter limits",
    sort: "-used",
    pageSize: 10,
    actions: actionsOf,
    empty: {
      icon: "bucket",
      title: "No stored limit counts this key",
      text: "Labels must match exactly, and some limits need an endpoint. Limits in code appear only in the decisions.",
    },
  });
  const outlook = card(
    { title: "Next request" },
    h("div", labelChips({ prefix: key.prefix, ...key.labels })),
    summary,
    commandBlock(curl("GET", bucketPath(key))),
  );
  const details = h(
    "div.stack",
    card({ title: "Buckets", text: "Every limit that requests with these labels can match.", flush: true }, list),
  );

  page.poll(
    async () => {
      const { buckets, total } = await load(key, limit);
      return { buckets: await byRegion(buckets), omitted: total - buckets.length };
    },
    ({ buckets, omitted }) => {
      details.hidden = false;
      list.set(buckets);
      update(
        summary,
        outlookOf(buckets, limit, omitted > 0 || !isStored(limit)),
        omitted > 0 &&
          notice(
            "warn",
            `${fmt.count(omitted, "more limit")} may apply`,
            "Add labels, such as endpoint, to narrow the list.",
          ),
        !isStored(limit) &&
          notice("neutral", `${limit} is not included`, "It has no stored definition. See the recent decisions."),
      );
    },
    {
      into: [summary, list],
      // The outlook explains a missing permission once for the whole page.
      onError: ({ status }) => void (details.hidden = status === 401 || status === 403),
    },
  );
  return { outlook, details };
}

/** The dialogs load on demand, to keep the page light. @param {Row} row */
function actionsOf({ bucket, definition }) {
  const action = (/** @type {string} */ label, /** @type {"setUsage" | "adjust" | "reconcile" | "reset"} */ name) => ({
    label,
    scope: "admin",
    danger: name === "reset",
    run: async () => (await import("./corrections.js"))[name](bucket, definition.unit, definition.by),
  });
  const hasUsage = !isBan(definition) && definition.algorithm !== "concurrency";
  return [
    ...(hasUsage ? [action("Set usage", "setUsage"), action("Adjust usage", "adjust")] : []),
    ...(hasUsage && definition.unit === "cost_micros" ? [action("Reconcile with spend", "reconcile")] : []),
    action("Reset", "reset"),
  ];
}

/** @param {Key} key @param {string} limit */
async function load(key, limit) {
  /** @type {{buckets: Row[], total: number}} */
  const found = await api.get(bucketPath(key));
  if (!limit || !isStored(limit) || found.buckets.some(({ bucket }) => bucket.name === limit)) return found;

  const { status, data: definition } = await api.send("GET", route`/v1/limits/${limit}`, { allow: [404] });
  if (status === 404) return found;
  const by = (definition.by ?? []).map((/** @type {string} */ entry) => entry.split("/")[0]);
  const labels = Object.fromEntries(Object.entries(key.labels).filter(([name]) => by.includes(name)));
  const bucket = await api.get(bucketPath({ ...key, labels }, limit));
  found.buckets.push({ definition, bucket, conditions: Object.keys(definition.match ?? {}), isUnlisted: true });
  return found;
}

/** Replaces the row of each regional limit with one row per region. @param {Row[]} rows @returns {Promise<Row[]>} */
async function byRegion(rows) {
  const regions = await regionsOf(rows.map((row) => row.definition));
  const split = rows.filter((row) => !isRegional(row.definition));
  for (const row of rows.filter((row) => isRegional(row.definition))) {
    const { name, prefix, labels } = row.bucket;
    if (!regions.length) split.push({ ...row, region: labels.region });
    const read = async (/** @type {string} */ region) => {
      const bucket = await api.get(bucketPath({ prefix, labels: { ...labels, region } }, name));
      return { ...row, bucket, region };
    };
    split.push(...(await Promise.all(regions.map(read))));
  }
  return split;
}

/** @param {Row} row */
function passes(row) {
  const wait = waitOf(row);
  if (!wait) return badge("Now", "good");
  if (row.definition.shadow) return badge("Would deny", "warn");
  return badge(wait === Infinity ? "Never" : `In ${fmt.duration(wait)}`, "bad");
}

/** @param {Row[]} rows @param {string} chosen @param {boolean} isPartial */
function outlookOf(rows, chosen, isPartial) {
  const exhausted = rows
    .filter((row) => waitOf(row) && !row.definition.shadow)
    .sort((a, b) => waitOf(b) - waitOf(a) || 0);
  if (!exhausted.length && isPartial) return h("p.limits-verdict", "Unknown");
  if (!exhausted.length)
    return [h("p.limits-verdict.text-good", "Passes now"), h("p.muted", "No enforced limit below is exhausted.")];

  // A limit that every request matches takes precedence over one that needs further labels, a unit or a region.
  // The node does not list a limit from which the key is exempt, or which another limit replaces for it.
  const certain = exhausted.find(
    ({ conditions, definition, region, isUnlisted }) =>
      !conditions.length && !definition.unit && !definition.except && region === undefined && !isUnlisted,
  );
  const isOwn = (/** @type {Row} */ row) =>
    !row.conditions.length || row.bucket.name === chosen || (row.definition.by && waitOf(row) < Infinity);
  const row = certain ?? exhausted.find(isOwn);
  if (!row) {
    const text = `Requests pass, unless their other labels match a limit without capacity, such as ${exhausted[0].bucket.name}.`;
    return [h("p.limits-verdict.text-warn", "Depends on the request"), h("p.muted.prose", text)];
  }

  const { name } = row.definition;
  const isBanned = waitOf(row) === Infinity;
  const regions = exhausted.filter(({ bucket, region }) => bucket.name === name && region).map(({ region }) => region);
  const where = regions.length ? ` in ${regions.join(", ")}` : "";
  const limits = new Set(exhausted.map(({ bucket }) => bucket.name)).size;
  return [
    h("p.limits-verdict.text-bad", isBanned ? "Banned" : `Passes again in ${fmt.duration(waitOf(row))}`),
    h(
      "p.muted.prose",
      ["The limit ", h("b", name), isBanned ? " has a rate of 0. " : ` is exhausted${where}. `],
      !certain && "This affects only the requests that match it. ",
      !isBanned && row.definition.algorithm === "concurrency" && "A permit may be released sooner. ",
      limits > 1 && `In all, ${limits} limits have no capacity.`,
    ),
  ];
}
