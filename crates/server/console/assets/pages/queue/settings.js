// The dialogs that create a queue and edit its settings.

import {
  actionDialog,
  api,
  can,
  checkField,
  curl,
  disclosure,
  h,
  numberField,
  option,
  route,
  selectField,
  session,
  textArea,
  textField,
} from "../../kit.js";
import { queueCommand } from "./actions.js";

/** @type {[string, string][]} */
export const PRIORITIES = [
  ["1", "1 (highest)"],
  ["2", "2"],
  ["3", "3"],
  ["4", "4"],
  ["5", "5 (lowest)"],
];

/** The server's defaults for a new queue. */
const DEFAULTS = { priority: 3, attempts: 4, on_limit: "wait", keep_results_hours: 168 };

/** The settings that the CLI has a flag for. */
const FLAGS = ["model", "route", "attempts", "system_prompt", "max_tokens", "temperature", "batch_api"];

/**
 * Returns the model names of each provider, or `undefined` if they cannot be read.
 * @returns {Promise<string[][] | undefined>}
 */
export async function knownModels() {
  if (!can("read") || session.bound) return undefined;
  const list = await api.get("/v1/providers").catch(() => undefined);
  return list?.providers.map((/** @type {any} */ { models }) =>
    Array.isArray(models) ? models : Object.keys(models ?? {}),
  );
}

/**
 * Returns the fields that a queue and a batch share.
 * @param {any} settings
 * @param {string} placeholder
 */
export function modelFields({ system_prompt, parameters }, placeholder) {
  /** @param {string} name */
  const parameter = (name) => ({
    name,
    value: parameters?.[name],
    errors: [`parameters.${name}`],
    half: true,
    placeholder,
  });
  return [
    textArea({ name: "system_prompt", label: "System prompt", rows: 2, value: system_prompt }),
    numberField({ ...parameter("max_tokens"), label: "Maximum output", suffix: "tokens", min: 1, integer: true }),
    numberField({ ...parameter("temperature"), label: "Temperature", min: 0 }),
  ];
}

/** @param {(name: string) => unknown} [next] Continues an upload that needs the queue. */
export async function createQueue(next) {
  const { fields, edits } = await settingsForm(DEFAULTS);
  const body = (/** @type {any} */ values) => ({ name: values.name, ...toChange(edits(values), DEFAULTS) });
  actionDialog({
    title: next ? "First, create a queue" : "Create queue",
    text: "A queue runs batches with its own workers and model settings.",
    fields: [
      textField({
        name: "name",
        label: "Name",
        required: true,
        value: next ? "default" : "",
        hint: "Letters, digits, dots, hyphens and underscores.",
      }),
      ...fields,
    ],
    submit: next ? "Create and continue" : "Create queue",
    command: (values) =>
      cliCommand("create", values.name || "NAME", edits(values)) ?? curl("POST", "/v1/queues", body(values)),
    run: (values) => api.post("/v1/queues", body(values)),
    done: "Queue created",
    after: (queue) => next?.(queue.name),
  });
}

/** @param {any} queue */
export async function updateQueue(queue) {
  const path = route`/v1/queues/${queue.name}`;
  const { fields, edits } = await settingsForm(queue);
  actionDialog({
    title: `Edit ${queue.name}`,
    text: "Model settings also apply to the messages that are waiting.",
    fields,
    submit: "Save",
    command: (values) =>
      cliCommand("update", queue.name, edits(values)) ?? curl("PATCH", path, toChange(edits(values), queue)),
    run: async (values) => api.patch(path, toChange(edits(values), await api.get(path))),
    done: "Settings saved",
  });
}

/**
 * Returns the fields, and a function that selects the values that differ from the initial ones.
 * @param {any} queue
 */
async function settingsForm(queue) {
  const suggestions = [...new Set((await knownModels())?.flat())];
  const setting = (/** @type {string} */ name) => ({ name, value: queue[name], half: true });
  const main = [
    textField({
      name: "model",
      label: "Model",
      value: queue.model,
      suggestions,
      hint: "Used by batches that do not name a model.",
    }),
    ...modelFields(queue, "Model default"),
    checkField({
      name: "batch_api",
      label: "Use the provider's batch API",
      value: queue.batch_api,
      hint: "OpenAI and Anthropic usually charge half, and take up to a day.",
    }),
  ];
  const more = [
    numberField({
      ...setting("attempts"),
      label: "Attempts per message",
      min: 1,
      max: 20,
      integer: true,
      required: true,
    }),
    selectField({
      ...setting("on_limit"),
      label: "When rate limited",
      options: [
        ["wait", "Wait for capacity"],
        ["fail", "Fail the message"],
      ],
    }),
    selectField({ ...setting("priority"), value: String(queue.priority), label: "Priority", options: PRIORITIES }),
    numberField({
      ...setting("keep_results_hours"),
      label: "Keep results for",
      suffix: "hours",
      min: 0,
      max: 8760,
      integer: true,
      required: true,
    }),
    textField({
      name: "route",
      label: "Route",
      value: queue.route,
      hint: queue.providers
        ? "A route replaces the queue's list of providers."
        : "By default, the model selects the route.",
    }),
  ];
  const initial = [...main, ...more].map((field) => [field.name, field.get()]);
  return {
    fields: [...main, disclosure("Retries, retention and routing", h("div.fields", more))],
    edits: (/** @type {any} */ values) =>
      Object.fromEntries(
        initial.filter(([name, value]) => values[name] !== value).map(([name]) => [name, values[name]]),
      ),
  };
}

/**
 * Builds a request. The API replaces `parameters` as a whole, so it repeats those that were not edited.
 * @param {Record<string, any>} edits
 * @param {any} queue
 */
function toChange(edits, queue) {
  /** @type {Record<string, any>} */
  const change = {};
  for (const [name, value] of Object.entries(edits)) {
    if (name === "max_tokens" || name === "temperature")
      change.parameters = { ...(change.parameters ?? queue.parameters), [name]: value };
    else change[name] = name === "priority" ? Number(value) : value;
  }
  return change;
}

/**
 * Returns the command, or `undefined` if an edit has no flag.
 * @param {string} verb
 * @param {string} name
 * @param {Record<string, any>} edits
 */
function cliCommand(verb, name, edits) {
  if (Object.keys(edits).some((setting) => !FLAGS.includes(setting))) return undefined;
  const options = Object.entries(edits).flatMap(([setting, value]) => {
    const flag = `--${setting.replace("_", "-")}`;
    if (value === undefined) return setting === "attempts" ? [] : ["--parameter", `${setting}=null`];
    if (typeof value === "boolean") return [`${flag}=${value}`];
    return value === "" ? [`${flag}=`] : option(flag, value);
  });
  return queueCommand(["queues", verb], name, options);
}
