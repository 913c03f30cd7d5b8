// Modal dialogs. A closed dialog leaves the document, together with any secret in it.

import { h, uniqueId } from "../lib/dom.js";
import { button } from "./button.js";
import { textField } from "./fields.js";
import { form } from "./form.js";
import { toast } from "./toast.js";

/** @typedef {import("../lib/dom.js").Child} Child */
/** @typedef {{title: string, text?: Child, wide?: boolean, onClose?: () => unknown}} DialogOptions */
/**
 * @typedef {object} ActionOptions
 * @property {string} [confirm] Text that the user must type first.
 * @property {string} [done] The toast after success.
 * @property {(response: any, values: any) => Child} [result] Replaces the form after success.
 * @property {(response: any, values: any) => unknown} [after]
 */

/** @param {DialogOptions} options @param {Child[]} children */
export function dialog({ title, text, wide, onClose }, ...children) {
  const id = uniqueId();
  const close = () => el.close();
  /** @type {HTMLDialogElement} */
  const el = h(
    "dialog",
    { class: wide && "wide", "aria-labelledby": id },
    h("div.dialog-header", h("h2", { id }, title), text && h("p.muted", text)),
    h("div.stack", children),
    button("Close", { kind: "ghost", icon: "x", iconOnly: true, small: true, onclick: close }),
  );
  el.addEventListener("close", () => {
    el.remove();
    onClose?.();
  });
  document.body.append(el);
  el.showModal();
  if (document.activeElement?.matches("pre")) /** @type {HTMLElement} */ (el.lastChild).focus();
  return { el, close };
}

/** Confirms and runs a change, then refreshes the page. @param {DialogOptions & import("./form.js").FormOptions & ActionOptions} options */
export function actionDialog(options) {
  /** @param {any} values */
  async function run(values) {
    let response;
    try {
      response = await options.run?.(values);
    } catch (error) {
      if (!modal.el.open) toast(/** @type {Error} */ (error).message, "bad");
      throw error;
    }

    const result = options.result?.(response, values);
    modal.close();
    modal.el.remove();
    if (result) showResult(options, result);
    if (options.done) toast(options.done);
    await options.after?.(response, values);
    dispatchEvent(new Event("console:changed"));
  }

  const body = form({
    ...options,
    fields: [options.fields, options.confirm && confirmation(options.confirm)],
    actions: [options.actions, button("Cancel", { onclick: () => void modal.close() })],
    run,
  });
  /** @type {ReturnType<typeof dialog>} */
  const modal = dialog(options, body);
  return { ...modal, form: body };
}

/** Uses its own dialog, so that a secret is shown even if the form was closed early. @param {DialogOptions} options @param {Child} result */
function showResult({ title, wide }, result) {
  const done = button("Done", { kind: "primary", onclick: () => done.closest("dialog")?.close() });
  dialog({ title, wide }, result, h("div.form-actions.row", done));
}

/** @param {string} expected */
function confirmation(expected) {
  const field = textField({ name: "", label: `Type ${expected} to confirm` });
  field.check = () => field.get() !== expected && "The text does not match.";
  return field;
}
