// Creates or edits a limit. The draft is stored in the URL, so it survives a reload and can be shared.

import {
  FieldError,
  actionDialog,
  api,
  button,
  card,
  fieldsIn,
  form,
  h,
  href,
  labelPairs,
  link,
  navigate,
  notice,
  pageHeader,
  parseJson,
  query,
  textArea,
  toJson,
  toast,
  update,
  withCode,
} from "../../kit.js";
import { totalBan } from "../limits/bans.js";
import { readLimit, saveCommand, saveLimit, whyReadOnly } from "../limits/changes.js";
import { exceptionsOf } from "../limits/describe.js";
import { toLimit, toValues } from "./draft.js";
import { limitFields } from "./fields.js";
import { reachNotice, reachOf } from "./reach.js";
import { replayPanel } from "./replay.js";
import { isSecret } from "../limits/secrets.js";
import { NAME_TAKEN, check, review, showReview } from "./validation.js";

/** @typedef {import("../../kit.js").Page} Page */
/** @typedef {{limit: any, version: string}} Stored */

/** A longer draft is left out of the URL, which proxies commonly limit to 8 KB. */
const MAX_DRAFT_LENGTH = 4000;
const CHECK_DELAY_MS = 400;
/** A comparison with traffic reads the whole recording, so it waits for a longer pause. */
const REACH_DELAY_MS = 600;

/** @param {Page} page @param {string} name Empty for a new limit. */
export function render(page, name) {
  const title = name ? `Edit ${name}` : "Create limit";
  const text = "Test the limit on real traffic before you save it. It applies from the next decision.";
  const body = h("div.stack");
  page.append(pageHeader({ title, text, parent: { page: "limits", title: "Limits" } }), body);
  if (whyReadOnly(name))
    return update(body, notice("info", whyReadOnly(name), link("providers", {}, "Open providers")));

  const source = name || query.get("copy");
  if (!source) return update(body, editor(page, {}));

  const loading = () => Promise.all([readLimit(source), api.get("/v1/limit_search", { first: source, count: 1 })]);
  let loaded = /** @type {any} */ (null);
  page.poll(
    async () => loaded ?? loading(),
    (data) => {
      if (loaded) return;
      const [{ limit, version }, found] = (loaded = data);
      if (!name) return update(body, editor(page, { ...limit, name: `${source}-copy` }));
      update(
        body,
        found.limits[0]?.source === "file" &&
          notice(
            "neutral",
            "The configuration file defines this limit",
            "Your change overrides the file, even after a restart, until the limit is edited there.",
          ),
        editor(page, limit, { limit, version: query.get("version", version) }),
      );
    },
    { every: 0, into: body },
  );
}

/** @param {Page} page @param {any} initial @param {Stored} [stored] */
function editor(page, initial, stored) {
  const shared = sharedDraft();
  let base = { ...(shared ?? initial), ...(stored && { name: initial.name }) };
  const status = h("div.stack", { role: "status" });
  const reach = h("div", { role: "status" });
  const draft = () => toLimit(body.values(), base);
  /** The command would replace an existing limit, so it appears only for a name that is known to be unused. */
  let freeName = "";

  /** @type {ReturnType<typeof form>} */
  const body = form({
    fields: [shared && draftNotice(base, initial, stored), limitFields(!stored, base), status, reach],
    submit: stored ? "Save changes" : "Create limit",
    scope: "admin",
    actions: button("Cancel", { href: stored ? href("limit", { name: initial.name }) : href("limits") }),
    command: (values) =>
      stored || (freeName && values.name === freeName) ? saveCommand(toLimit(values, base), Boolean(stored)) : "",
    onInput: changed,
    run: () => submit(draft(), stored, status),
  });
  body.set(toValues(base));
  const replay = replayPanel(body, draft);

  let timer = 0;
  function changed() {
    replay.outdate();
    reach.classList.add("stale");
    remember(draft, stored);
    scheduleCheck();
  }
  function scheduleCheck() {
    clearTimeout(timer);
    const own = (timer = window.setTimeout(async () => {
      const result = await review(body, base, !stored);
      if (own !== timer) return;
      freeName = result.freeName;
      body.redraw();
      update(status, showReview(body, result, stored?.limit));
      if (result.limit && !result.errors.length) scheduleReach(result.limit);
      else update(reach);
    }, CHECK_DELAY_MS));
  }
  /** @param {any} limit */
  function scheduleReach(limit) {
    const own = (timer = window.setTimeout(async () => {
      const found = await reachOf(limit);
      if (own !== timer) return;
      reach.classList.remove("stale");
      update(reach, found && reachNotice(found));
    }, REACH_DELAY_MS));
  }
  const cancelCheck = () => {
    clearTimeout(timer);
    timer = 0;
  };
  body.el.addEventListener("submit", cancelCheck);
  page.onLeave(cancelCheck);
  if (query.get("draft")) changed();
  else if (query.get("copy")) scheduleCheck();

  /** @param {any} limit */
  function apply(limit) {
    base = limit;
    body.set(toValues(limit));
    changed();
  }

  const actions = button("Edit as JSON", {
    small: true,
    scope: "admin",
    onclick: () => editText(draft(), stored, apply),
  });
  return h("div.grid.form-first.top", card({ title: "Definition", actions }, body), replay);
}

/** Shows every value that a link changes, because some are collapsed. @param {any} draft @param {any} initial @param {Stored} [stored] */
function draftNotice(draft, initial, stored) {
  const [before, after] = [toValues(initial), toValues(draft)];
  const changed = Object.keys({ ...before, ...after }).filter(
    (name) => !["permits", "requests_per_minute"].includes(name) && toJson(before[name]) !== toJson(after[name]),
  );
  const discard = link("limit", stored && { name: initial.name, edit: 1 }, "Discard it");
  const labels = new Map(fieldsIn(h("div", limitFields(false))).map(({ name, options }) => [name, options.label]));
  const lines = changed.map((name) =>
    h(
      "p.prose",
      `${labels.get(name) ?? name}: `,
      stored && [valueText(before[name]), " → "],
      h("b", valueText(after[name])),
    ),
  );
  return lines.length > 0 && notice("info", "Unsaved draft from this link", lines, discard);
}

/** @param {any} value */
function valueText(value) {
  if (typeof value === "boolean") return value ? "on" : "off";
  const conditions = (/** @type {any} */ labels) => labelPairs(labels).join("; ");
  const text = typeof value === "object" ? [value].flat().map(conditions).join(" or ") : String(value ?? "");
  return h("bdi", text || "not set");
}

function sharedDraft() {
  if (!query.get("draft")) return null;
  try {
    const limit = parseJson(query.get("draft"));
    toValues(limit);
    return limit;
  } catch {
    toast("The draft in this link is invalid, so it was not loaded.", "bad");
    return null;
  }
}

/** @param {() => any} draft @param {Stored} [stored] */
function remember(draft, stored) {
  try {
    const limit = draft();
    const text = toJson(limit);
    const conditions = [limit.match ?? {}, ...exceptionsOf(limit)].flatMap((labels) => Object.entries(labels));
    const hasSecretPlan = Object.keys(limit.rate_by?.values ?? {}).some((plan) =>
      isSecret([limit.rate_by.label, plan]),
    );
    const canShare =
      encodeURIComponent(text).length <= MAX_DRAFT_LENGTH && !conditions.some(isSecret) && !hasSecretPlan;
    query.set({ draft: canShare ? text : null, version: stored?.version });
  } catch {
    // The URL keeps the last complete draft.
  }
}

/** @param {any} limit @param {Stored | undefined} stored @param {HTMLElement} status */
async function submit(limit, stored, status) {
  update(status);
  // Only the node reads every spelling of a rate, such as `0/min`.
  const text = await totalBan(await check(limit), stored?.limit);
  if (!text) return save(limit, stored, status);
  actionDialog({
    title: "Ban all traffic?",
    text: `${text} To ban only some callers, cancel and add a condition.`,
    submit: "Ban all traffic",
    danger: true,
    command: () => saveCommand(limit, Boolean(stored)),
    run: () => save(limit, stored, status),
  });
}

/** @param {any} limit @param {Stored | undefined} stored @param {HTMLElement} status */
async function save(limit, stored, status, isForced = false) {
  const { name } = limit;
  try {
    await saveLimit(limit, stored?.version, isForced);
  } catch (error) {
    const problem = /** @type {any} */ (error);
    if (problem.status === 409 && problem.field) return confirmReset(limit, stored, status, problem.message);
    if (problem.status !== 412) throw error;
    if (!stored) throw new FieldError("name", NAME_TAKEN);
    const reload = link("limit", { name, edit: 1 }, "Discard this draft and load the current version");
    return update(status, notice("bad", "Not saved: the limit changed after you opened it", reload));
  }
  toast(stored ? "Limit saved" : "Limit created");
  if (status.isConnected) navigate(href("limit", { name, saved: 1 }));
}

/** @param {any} limit @param {Stored | undefined} stored @param {HTMLElement} status @param {string} reason */
function confirmReset(limit, stored, status, reason) {
  actionDialog({
    title: "Reset the usage?",
    text: withCode(`In ${reason.replace(/^(\w+):/, "`$1`,")}. Every caller starts with a full bucket.`),
    submit: "Save and reset",
    danger: true,
    command: () => saveCommand(limit, true, true),
    run: () => save(limit, stored, status, true),
  });
}

/** @param {any} limit @param {Stored | undefined} stored @param {(limit: any) => void} apply */
function editText(limit, stored, apply) {
  actionDialog({
    title: "Edit as JSON",
    text: "The fields are those of the configuration file. Applying fills in the form, and saves nothing.",
    fields: [
      textArea({
        name: "text",
        label: "Definition",
        mono: true,
        rows: 16,
        value: toJson({ ...limit, name: limit.name ?? "" }, 2),
      }),
    ],
    submit: "Apply",
    run({ text }) {
      const edited = parseJson(text);
      if (stored && edited?.name !== limit.name)
        throw new FieldError("text", "A limit cannot be renamed. Duplicate it instead.");
      return check(edited, text).catch((error) => Promise.reject(new FieldError("text", error.message)));
    },
    after: apply,
  });
}
