// A form that validates its fields, shows its equivalent command and places API errors at their field.

import { h, update, withCode } from "../lib/dom.js";
import { whyNot } from "../lib/session.js";
import { button, whileBusy } from "./button.js";
import { commandBlock } from "./code.js";
import { fieldsIn } from "./fields.js";
import { notice } from "./states.js";

/** @typedef {import("./fields.js").Field} Field */
/**
 * @typedef {object} FormOptions
 * @property {import("../lib/dom.js").Child[]} [fields] Fields and other content, nested to any depth.
 * @property {string} [submit] The label of the submit button.
 * @property {(values: any) => unknown} [run]
 * @property {(values: any) => string} [command] May throw while the input is incomplete.
 * @property {(values: any) => unknown} [onInput]
 * @property {string | string[]} [scope]
 * @property {boolean} [danger]
 * @property {import("../lib/dom.js").Child} [actions]
 */

export class FieldError extends Error {
  /** @param {string} field @param {string} message */
  constructor(field, message) {
    super(message);
    this.field = field;
  }
}

/** @param {FormOptions} options */
export function form(options) {
  const failure = h("div", { role: "alert" });
  const preview = h("div");
  const kind = options.danger ? "danger" : "primary";
  const submitButton = options.submit && button(options.submit, { kind, submit: true, scope: options.scope });
  const reason = whyNot(options.scope);
  const footer = h("div.form-actions.row", reason && h("span.sub", reason), options.actions, submitButton);
  const el = h("form.stack", { novalidate: true }, h("div.fields", options.fields), failure, preview, footer);
  const active = () => fieldsIn(el).filter((field) => !field.el.hidden);
  const values = () => valuesOf(active());

  function draw() {
    const all = valuesOf(fieldsIn(el));
    for (const field of fieldsIn(el)) if (field.options.when) field.el.hidden = !field.options.when(all);
    update(preview, commandPreview(options, values()));
  }

  function validate() {
    update(failure);
    for (const field of active()) field.report(field.check() || "");
    const invalid = active().find((field) => field.check());
    if (invalid) reveal(invalid);
    return !invalid;
  }

  /** Shows an error at its field, if it has one, without moving the focus. @param {any} error */
  function markError(error) {
    const field = fieldAt(active(), error.field ?? "");
    field?.report(messageAt(field, error));
    return field;
  }

  /** @param {any} error */
  function showError(error) {
    const field = markError(error);
    if (field) {
      reveal(field);
    } else {
      update(failure, notice("bad", h("span.sentence", withCode(error.message))));
      failure.scrollIntoView({ block: "nearest" });
    }
  }

  const run = async () => validate() && options.run?.(values());
  const submit = () => whileBusy(submitButton || el, () => run().catch(showError));

  /** @param {Record<string, unknown>} changed */
  function set(changed) {
    for (const field of fieldsIn(el)) if (Object.hasOwn(changed, field.name)) field.set(changed[field.name]);
    draw();
  }

  el.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
  });
  el.addEventListener("input", () => {
    draw();
    options.onInput?.(values());
  });
  draw();
  return { el, values, set, submit, validate, markError, showError, redraw: draw };
}

/** A field without a name is validated but has no value. @param {Field[]} fields @returns {any} */
const valuesOf = (fields) =>
  Object.fromEntries(fields.filter(({ name }) => name).map(({ name, get }) => [name, get()]));

/** @param {FormOptions} options @param {unknown} values */
function commandPreview({ command }, values) {
  try {
    const text = command?.(values);
    return text && commandBlock(text);
  } catch {
    return h("p.sub", "Complete the form to see the equivalent command.");
  }
}

/** Finds the visible field for an API path or its closest parent. @param {Field[]} fields @param {string} path @returns {Field | undefined} */
function fieldAt(fields, path) {
  if (!path) return undefined;
  const exact = fields.find(
    ({ el, name, options }) => (name === path || options.errors?.includes(path)) && !el.closest("[hidden]"),
  );
  return exact ?? fieldAt(fields, path.replace(/[.[]?[^.[]*$/, ""));
}

/** Removes the API's name for the field, and its position in the request, from a message. @param {Field} field @param {FieldError} error */
function messageAt({ name, options }, { field: path, message }) {
  const isOwn = name === path || (options.errors?.length === 1 && options.errors[0] === path);
  if (!isOwn || !message.startsWith(`${path}: `)) return message;
  return message
    .slice(path.length + 2)
    .replace(/ at line 1 column \d+$/, "")
    .replace(/^(?=(is|has) )/, `${options.label} `);
}

/** @param {Field} field */
function reveal({ el }) {
  el.closest("details")?.setAttribute("open", "");
  /** @type {HTMLElement | null} */ (el.querySelector("input, select, textarea"))?.focus();
}
