// Says whether a key's next request passes, and on what that statement rests.

import { api, badge, fmt, h, session } from "../../kit.js";
import { amount, exceptionsOf, keyLink, limitLink } from "../limits/describe.js";
import { keyLabels, omittedPlan, waitOf } from "./buckets.js";
import { recentRequests } from "./requests.js";

/** @typedef {import("../limits/describe.js").Key} Key */
/** @typedef {import("./buckets.js").Row} Row */
/** @typedef {import("../../kit.js").Child} Child */
/** @typedef {{title: string, tone: "good" | "warn" | "bad", text?: Child, waitMs?: number}} Outcome */

const DEPENDS = "Depends on the request";
const PASSES = "Passes now";
const PASSES_STORED = "Passes the stored limits";

/** @param {Row[]} rows */
const exhaustedOf = (rows) =>
  rows
    .filter((row) => waitOf(row) && !row.definition.shadow && !row.isLifted)
    .sort((a, b) => waitOf(b) - waitOf(a) || 0);

/** @param {Outcome} outcome @param {Child[]} details */
const headline = ({ title, tone, text }, ...details) => [
  h(`p.limits-verdict.text-${tone}`, title),
  text && h("p.muted.prose", text),
  details,
];

/**
 * Returns the verdict, and the key's buckets with those marked that do not apply to it.
 * @param {Key} key @param {string} limit The limit of the link, if any. @param {Row[]} listed
 * @param {number} omitted The number of buckets that the node left out of the list.
 */
export async function outlookOf(key, limit, listed, omitted) {
  const isRuledOut = (/** @type {any} */ definition) => !omitted && wouldList(definition, key);
  const rows = listed.map((row) => ({ ...row, isLifted: row.isUnlisted && isRuledOut(row.definition) }));
  const { requests, unchecked, nowMs } = await recentRequests(key, limit, rows);
  if (!requests.length) return { rows, verdict: headline(await withoutRequests(key, rows, omitted)) };

  const outcomes = requests.map((request) => outcomeOf(request, nowMs));
  const used = new Set(requests.flatMap((request) => request.rows.map(({ bucket }) => bucket.name)));
  const isSure = !unchecked && requests.every(({ isComplete }) => isComplete);
  const [unused] = exhaustedOf(rows).filter(({ bucket }) => isSure && !used.has(bucket.name));
  const lines = requests.map(({ decision: { prefix, labels, endpoint } }, index) =>
    h(
      "li",
      h(
        "div.row",
        requests.length > 1 && badge(outcomes[index].title, outcomes[index].tone),
        keyLink({ prefix, labels: { endpoint, ...labels } }, {}),
      ),
      h("p.muted.prose", outcomes[index].text),
    ),
  );
  const verdict = headline(
    { ...overall(outcomes), text: "For the requests that this key sent recently:" },
    h("ul.limits-requests.stack.tight", { "aria-label": "Recent requests" }, lines),
    unchecked > 0 &&
      h("p.muted", `Not checked: ${fmt.count(unchecked, "older request")} with other labels. Add labels to see them.`),
    unused && h("p.muted.prose", denial(unused, rows).text, "It applies to none of these requests."),
  );
  return { rows, verdict };
}

/** @param {Outcome[]} outcomes @returns {Outcome} */
function overall(outcomes) {
  const [first] = outcomes;
  if (outcomes.every(({ title }) => title === first.title)) return first;
  if (outcomes.every(({ title }) => title === PASSES || title === PASSES_STORED)) {
    return { title: PASSES_STORED, tone: outcomes.some(({ tone }) => tone === "warn") ? "warn" : "good" };
  }
  if (!outcomes.every(({ waitMs }) => waitMs)) return { title: DEPENDS, tone: "warn" };
  return outcomes.toSorted((a, b) => Number(a.waitMs) - Number(b.waitMs) || 0)[0];
}

/** @param {import("./requests.js").Request} request @param {number} nowMs The node's time. @returns {Outcome} */
function outcomeOf({ decision, rows, inCode, isComplete }, nowMs) {
  const stored = exhaustedOf(rows).map((row) => denial(row, rows));
  const certain = stored.find(({ waitMs }) => waitMs);
  const at = fmt.time(decision.at_ms);
  const leftMs = (/** @type {any} */ verdict) =>
    verdict.allowed ? 0 : Number(decision.at_ms) + Number(verdict.retry_after_ms ?? Infinity) - nowMs;
  const [own] = inCode.toSorted((a, b) => leftMs(b) - leftMs(a) || Number(a.remaining) - Number(b.remaining));
  const name = own && limitLink(own.name, own.inline);

  if (own && leftMs(own) > (certain?.waitMs ?? 0)) {
    const retry = leftMs(own) === Infinity ? "as a ban" : `for another ${fmt.duration(leftMs(own))}`;
    const text = [name, ` denied it at ${at}, ${retry}, unless the application has since reset or changed the limit.`];
    return { title: `Denied by ${own.inline ? "a limit in code" : own.name}`, tone: "bad", text, waitMs: leftMs(own) };
  }
  if (stored.length) return certain ?? stored[0];
  if (!isComplete) {
    const text = `It was ${decision.allowed ? "allowed" : "denied"} at ${at}. Not all of its limits can be read here.`;
    return { title: "Unknown", tone: "warn", text };
  }

  const costOf = (/** @type {Row} */ { definition }) => decision.costs[definition.unit ?? "requests"];
  const short = rows.find((row) => costOf(row) > 1 && costOf(row) > row.bucket.remaining);
  if (short) {
    const [left, cost] = [short.bucket.remaining, costOf(short)].map((units) => amount(units, short.definition.unit));
    const text = ["The limit ", h("b", short.bucket.name), ` has ${left} left, and the last request cost ${cost}.`];
    return { title: "Depends on the cost", tone: "warn", text };
  }
  if (!own) return { title: PASSES, tone: "good", text: "Every limit that applies to it has capacity." };

  const state = own.allowed
    ? ` had ${fmt.number(own.remaining)} of ${fmt.number(own.limit)} left at ${at}.`
    : ` denied it at ${at}, and that wait is over.`;
  const text = [name, state, " Only the application can read that bucket now."];
  return { title: PASSES_STORED, tone: own.allowed && !own.remaining ? "warn" : "good", text };
}

/** Describes an exhausted bucket. It has no `waitMs` if another region has capacity. @param {Row} row @param {Row[]} rows @returns {Outcome} */
function denial(row, rows) {
  const { name, algorithm, lockout } = row.definition;
  const waitMs = waitOf(row);
  const limit = ["The limit ", h("b", name)];
  if (waitMs === Infinity) return { title: "Banned", tone: "bad", text: [limit, " has a rate of 0. "], waitMs };

  const siblings = rows.filter(({ bucket }) => bucket.name === name);
  const regions = siblings.filter((other) => waitOf(other) && other.region).map(({ region }) => region);
  const state = lockout ? " is exhausted or has locked this key out" : " is exhausted";
  const text = [
    limit,
    regions.length ? `${state} in ${regions.join(", ")}. ` : `${state}. `,
    algorithm === "concurrency" && "A permit may be released sooner. ",
  ];
  if (!siblings.every(waitOf)) return { title: "Depends on the region", tone: "warn", text };
  return { title: `Passes again in ${fmt.duration(waitMs)}`, tone: "bad", text, waitMs };
}

/** @param {Key} key @param {string} label */
const has = ({ labels }, label) => Object.hasOwn({ ...labels, ...session.labels }, label);

/** Returns whether the node lists a limit for a key whenever it can apply. @param {any} limit @param {Key} key */
function wouldList(limit, key) {
  const [by, match] = [keyLabels(limit), Object.keys(limit.match ?? {})];
  const isRelated = by.length > 0 || !match.length || match.some((label) => has(key, label));
  return isRelated && by.every((label) => has(key, label));
}

/** The key's own labels are all that is known. @param {Key} key @param {Row[]} rows @param {number} omitted @returns {Promise<Outcome>} */
async function withoutRequests(key, rows, omitted) {
  const basis = "No recent request of this key is recorded, so its other labels and limits in code are unknown.";
  const exhausted = exhaustedOf(rows).filter((row) => !omittedPlan(row));
  if (!exhausted.length && omitted) return { title: "Unknown", tone: "warn", text: basis };
  const plan = rows
    .filter((row) => !row.definition.shadow && !row.isLifted)
    .map(omittedPlan)
    .find(Boolean);
  if (!exhausted.length && plan)
    return { title: DEPENDS, tone: "warn", text: `Add the label ${plan}, which selects the rate. ${basis}` };
  if (!exhausted.length) return { title: PASSES_STORED, tone: "good", text: basis };

  /** @type {Outcome | undefined} */
  let possible;
  for (const row of exhausted) {
    const outcome = denial(row, rows);
    const doubt = await doubtAbout(row, key, rows, omitted);
    if (!doubt && outcome.waitMs) return outcome;
    const wait = waitOf(row) < Infinity && `It has capacity again in ${fmt.duration(waitOf(row))}. `;
    possible ??= { title: doubt ? DEPENDS : outcome.title, tone: "warn", text: [outcome.text, wait, doubt, basis] };
  }
  return /** @type {Outcome} */ (possible);
}

/** Says how a request of this key could avoid a limit. @param {Row} row @param {Key} key @param {Row[]} rows @param {number} omitted */
async function doubtAbout({ definition, conditions, isUnlisted }, key, rows, omitted) {
  if (conditions.length || isUnlisted) return "It affects only the requests that match it. ";
  if (definition.unit) return `It affects only requests with a cost in ${definition.unit}. `;

  // The node has already applied every exception and replacement whose labels the key has.
  const isOpen = (/** @type {object} */ match) => Object.keys(match).some((label) => !has(key, label));
  if (exceptionsOf(definition).some(isOpen)) return "Requests that meet one of its exceptions pass it. ";

  const { limits, total } = await api.get("/v1/limit_search", { replacing: definition.name });
  const isListed = (/** @type {string} */ name) => rows.some((row) => row.bucket.name === name && !row.isUnlisted);
  const other = limits.find(
    (/** @type {any} */ limit) =>
      !limit.shadow &&
      (limit.prefix ?? key.prefix) === key.prefix &&
      isOpen(limit.match ?? {}) &&
      (isListed(limit.name) || omitted || !wouldList(limit, key)),
  );
  if (other) return `The limit ${other.name} replaces it for some requests. `;
  return total > limits.length ? "Other limits replace it for some requests. " : "";
}
