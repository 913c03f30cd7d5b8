// Creates, edits, rotates and revokes keys.
import {
  actionDialog,
  api,
  checkField,
  codeBlock,
  command,
  disclosure,
  h,
  notice,
  numberField,
  option,
  route,
  secret,
  textField,
  toast,
} from "../../kit.js";
import { DAY_MS } from "../spend/amounts.js";
import { blameBudget, currentValues, limitChanges, limitFields, limitFlags } from "./limit-fields.js";
/** @import { Values } from "./limit-fields.js" */

/** @param {string[]} teams Names to suggest. */
export function createKey(teams = []) {
  const jobs = checkField({ name: "jobs", label: "Allow batch jobs" });
  actionDialog({
    title: "Create key",
    text: "A key lets an application call the LLM proxy and charges its team.",
    submit: "Create key",
    fields: [
      textField({ name: "team", label: "Team", required: true, half: true, suggestions: teams }),
      textField({ name: "name", label: "Name", half: true, placeholder: "Same as the team" }),
      ...limitFields({}),
      disclosure("Models, expiry and batch jobs", h("div.fields", accessFields("All", "Never"), jobs)),
    ],
    command: (values) =>
      command(
        "keys",
        "create",
        ["--team", values.team || "TEAM"],
        option("--name", values.name),
        limitFlags(limitChanges(values, {})),
        accessFlags(values),
        values.jobs && "--jobs",
      ),
    run(values) {
      const { team, name, jobs } = values;
      const body = { team, name: name || undefined, jobs, ...limitChanges(values, {}), ...access(values) };
      return api.post("/v1/keys", body).catch(blameBudget);
    },
    result: showSecret,
  });
}

/** @param {any} key */
export function editKey({ name, limits }) {
  const current = currentValues(limits);
  actionDialog({
    title: `Edit ${name}`,
    text: "A changed budget keeps its usage. An added budget starts at zero.",
    submit: "Save",
    fields: limitFields(current),
    command(values) {
      const flags = limitFlags(limitChanges(values, current));
      return flags.length ? command("keys", "update", name, flags) : "";
    },
    async run(values) {
      const changes = limitChanges(values, current);
      if (Object.keys(changes).length) await api.patch(route`/v1/keys/${name}`, changes).catch(blameBudget);
    },
    done: "Key saved",
  });
}

/** @param {any} key */
export function rotateKey({ name, jobs }) {
  const caveat = jobs ? " With other models, it cannot read its earlier batches." : "";
  actionDialog({
    title: `Rotate ${name}`,
    text: `The old secret stops working immediately. The key keeps its budgets and their usage.${caveat}`,
    submit: "Rotate secret",
    danger: true,
    fields: accessFields("Unchanged", "Unchanged"),
    command: (values) => command("keys", "rotate", name, accessFlags(values)),
    run: (values) => api.post(route`/v1/keys/${name}/rotate`, access(values)),
    result: showSecret,
  });
}

/** @param {any} key */
export function revokeKey({ name }) {
  const line = command("keys", "revoke", name);
  actionDialog({
    title: `Revoke ${name}`,
    text: "Applications that use this key stop working immediately, and its batches are cancelled. Its recorded spend and its team's budgets remain.",
    submit: "Revoke key",
    danger: true,
    confirm: name,
    command: () => line,
    run: () => api.delete(route`/v1/keys/${name}`),
    after: ({ kept_limits }) =>
      toast(
        kept_limits.length
          ? `Key revoked. Its limits remain in case a batch runs again. To delete them, run: ${line}`
          : "Key revoked",
      ),
  });
}

/**
 * @param {string} models The meaning of an empty list of models.
 * @param {string} expiry The meaning of an empty lifetime.
 */
const accessFields = (models, expiry) => [
  textField({
    name: "models",
    label: "Allowed models",
    placeholder: models,
    hint: "Such as gpt-*, claude-*",
    half: true,
  }),
  numberField({
    name: "days",
    label: "Expires after",
    placeholder: expiry,
    suffix: "days",
    min: 1,
    max: 36_500,
    integer: true,
    half: true,
    errors: ["ttl_ms"],
  }),
];

/** @param {Values} values */
const access = ({ models, days }) => ({ models: models ? [models] : undefined, ttl_ms: days && days * DAY_MS });

/** @param {Values} values */
const accessFlags = ({ models, days }) => [...option("--models", models), ...option("--ttl", days && `${days}d`)];

/** @param {any} key */
function showSecret({ name, token, warnings }) {
  const urls = `OPENAI_BASE_URL=${location.origin}/openai/v1\nANTHROPIC_BASE_URL=${location.origin}/anthropic`;
  return h(
    "div.stack",
    h("p", "Use the secret of ", h("strong", name), " as the API key of the OpenAI or Anthropic SDK."),
    secret(token),
    codeBlock(urls, { title: "Base URLs" }),
    warnings.length > 0 &&
      notice(
        "warn",
        "Calls without a key are accepted",
        "They bypass this key's budgets until you require authentication.",
      ),
  );
}
