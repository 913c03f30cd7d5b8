// The page of one queue: its batches, dead letters, workers and settings.

import {
  api,
  button,
  card,
  facts,
  fmt,
  h,
  href,
  labelChips,
  menu,
  notice,
  pageHeader,
  query,
  route,
  session,
  tabs,
  toJson,
  update,
} from "../../kit.js";
import { uploadButton } from "../batches/actions.js";
import { classTitle, errorClasses, whenChanged } from "../batches/errors.js";
import { batchList } from "../batches/list.js";
import { messageList } from "../batches/messages.js";
import { queueBadge, sentence, workerCount } from "../batches/status.js";
import { editQueue, queueActions, redrive } from "./actions.js";
import { loadStats } from "./load.js";
import { workersPanel } from "./workers.js";

export const styles = ["batches"];

const PARENT = { page: "batches", title: "Batches" };

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const name = query.get("name");
  if (!name) return location.replace(href("batches"));
  if (session.bound) {
    const actions = uploadButton({ queue: name, kind: "primary" });
    return page.append(
      pageHeader({ title: name, text: "Your batches in this queue.", parent: PARENT, actions }),
      batchList(page, { queue: name }),
    );
  }

  const header = h("div", pageHeader({ title: name, parent: PARENT }));
  const [summary, settings] = [h("div.stack"), h("div")];
  const body = h(
    "div.stack",
    summary,
    tabs({
      label: "Queue",
      tabs: [
        { id: "batches", title: "Batches", content: () => batchList(page, { queue: name }) },
        { id: "dead", title: "Dead letters", content: () => deadLetters(page, name) },
        { id: "workers", title: "Workers", content: () => workersPanel(page, name) },
        { id: "settings", title: "Settings", content: settings },
      ],
    }),
  );
  page.append(header, body);
  page.poll(
    () => api.get(route`/v1/queues/${name}`),
    (queue) => {
      update(header, queueHeader(queue));
      update(summary, warning(queue), loadStats([queue]));
      update(settings, settingsCard(queue));
    },
    { into: body },
  );
}

/** @param {any} queue */
function queueHeader(queue) {
  const [main, ...others] = queueActions(queue);
  const disabled = queue.state === "draining" ? "A draining queue rejects new batches." : "";
  const actions = [
    button(main.label, { icon: queue.state === "running" ? "pause" : "play", onclick: main.run }),
    uploadButton({ queue: queue.name, kind: "primary", disabled }),
    menu("More actions", others),
  ];
  return pageHeader({ title: queue.name, parent: PARENT, badges: queueBadge(queue), actions });
}

/** @param {any} queue */
function warning({ pause_reason, workers }) {
  if (pause_reason)
    return notice(
      "bad",
      "A provider's account needs attention",
      h("p", sentence(pause_reason)),
      h("p", "Tollgate keeps probing, and continues when a call succeeds."),
    );
  return (
    (workers.total ?? workers.per_node) === 0 &&
    notice("warn", "This queue has no workers", "Scale its workers to run messages.")
  );
}

/**
 * @param {import("../../kit.js").Page} page
 * @param {string} name
 */
function deadLetters(page, name) {
  const path = route`/v1/queues/${name}`;
  let dead = 0;
  const messages = messageList(page, {
    label: "Dead letters",
    path: `${path}/dead`,
    onlyFailed: true,
    queue: name,
    version: () => dead,
  });
  const classes = h("div.batches-slot");
  const el = h("div.stack", classes, card({ flush: true }, messages));
  const readErrors = whenChanged(() => api.get(`${path}/errors`));
  const classActions = (/** @type {string} */ kind) => [
    button("Show", { small: true, onclick: () => messages.showClass(kind) }),
    button("Redrive", {
      small: true,
      onclick: () => redrive(name, `the class “${classTitle(kind)}”`, { class: kind }),
    }),
  ];
  page.poll(
    async () => {
      const previous = dead;
      ({ dead } = await api.get(path));
      if (dead < previous) messages.refresh();
      return readErrors(dead);
    },
    (errors) => {
      const actions = button("Redrive all", { icon: "refresh", onclick: () => redrive(name, "all dead letters", {}) });
      update(
        classes,
        errors.classes.length > 0 && card({ title: "Errors by class", actions }, errorClasses(errors, classActions)),
      );
    },
    { into: classes },
  );
  return el;
}

/** @param {any} queue */
function settingsCard(queue) {
  const chips = (values = {}) =>
    Object.keys(values).length > 0 &&
    labelChips(Object.fromEntries(Object.entries(values).map(([name, value]) => [name, toJson(value)])));
  const quota = Object.entries(queue.quota).map(([unit, count]) => `${fmt.number(count)} ${unit}`);
  return card(
    { title: "Settings", actions: button("Edit settings", { icon: "edit", onclick: () => editQueue(queue) }) },
    facts([
      ["Model", queue.model ?? "Set by each batch"],
      queue.providers ? ["Providers", queue.providers.join(", ")] : ["Route", queue.route ?? "Selected by the model"],
      ["System prompt", h("bdi.prose", queue.system_prompt ?? "None")],
      ["Parameters", chips(queue.parameters) || "Model defaults"],
      ["Provider's batch API", queue.batch_api ? "Used" : "Not used"],
      ["Attempts per message", queue.attempts],
      ["When rate limited", queue.on_limit === "wait" ? "Wait for capacity" : "Fail the message"],
      ["Priority", `${queue.priority} (1 is highest)`],
      ["Workers", workerCount(queue.workers)],
      ["Tenant weights", chips(queue.weights) || "Equal"],
      ["Quota per tenant", quota.join(", ") || "None"],
      ["Results kept for", fmt.duration(queue.keep_results_hours * 3_600_000)],
      ["Created", fmt.dateTime(queue.created_at)],
    ]),
  );
}
