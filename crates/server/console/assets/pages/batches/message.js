// The dialog that shows one message in full.

import {
  actionDialog,
  api,
  button,
  codeBlock,
  curl,
  dialog,
  disclosure,
  facts,
  fmt,
  h,
  link,
  notice,
  route,
  session,
  toJson,
  toast,
  userText,
} from "../../kit.js";
import { redrive } from "../queue/actions.js";
import { classTitle } from "./errors.js";
import { messageBadge, messageName } from "./messages.js";
import { cost, sentence } from "./status.js";

/**
 * @param {any} message
 * @param {string} queue
 */
export function showMessage(message, queue) {
  const id = message.message_id;
  const batch = `batch_${id.split("_")[1]}`;
  const texts = [
    ["Prompt", message.prompt],
    ["Result", message.result],
    ["Refusal", message.refusal],
  ];
  const documents = [
    ["Tool calls", message.tool_calls],
    ["Attached value", message.supportive_variable],
    ["Full response", message.response],
  ];
  /** @type {(label: string, open: () => void, disabled?: string) => HTMLElement} */
  const action = (label, open, disabled) =>
    h(
      "div.row",
      button(label, {
        disabled,
        onclick() {
          view.close();
          open();
        },
      }),
    );

  const view = dialog(
    { title: `Message ${messageName(message)}`, wide: true },
    h(
      "div.stack.batches-message",
      message.error_message && notice("bad", classTitle(message.error_class), h("span.prose", message.error_message)),
      message.waiting_reason && notice("warn", "Waiting", sentence(message.waiting_reason)),
      texts.map(([title, text]) => text && codeBlock(text, { title })),
      facts([
        ["Status", messageBadge(message)],
        message.provider !== null && ["Model", userText(`${message.model} at ${message.provider}`)],
        ["Attempts", fmt.number(message.attempts)],
        ["Tokens", `${fmt.number(message.input_tokens)} in, ${fmt.number(message.output_tokens)} out`],
        ["Cost", cost(message.cost_micros)],
        message.finish_reason !== null && ["Finish reason", message.finish_reason],
        ["Batch", link("batch", { id: batch }, h("span.mono", batch))],
        ["ID", h("span.mono", id)],
      ]),
      documents.map(([title, value]) => value !== undefined && disclosure(title, codeBlock(toJson(value, 2)))),
      message.status === "failed" &&
        action(
          "Redrive message",
          () => redrive(queue, "this message", { messages: [id] }),
          session.bound ? "A bound token can only retry a whole batch." : "",
        ),
      ["waiting", "running"].includes(message.status) && action("Cancel message", () => cancel(id)),
    ),
  );
}

/** @param {string} id */
function cancel(id) {
  const path = route`/v1/messages/${id}`;
  actionDialog({
    title: "Cancel this message?",
    text: "If it is already running, its result is discarded. The rest of the batch continues.",
    submit: "Cancel message",
    danger: true,
    command: () => curl("DELETE", path),
    run: () => api.delete(path),
    after: ({ status }) => toast(status === "cancelled" ? "Message cancelled" : `Message status: ${status}`),
  });
}
