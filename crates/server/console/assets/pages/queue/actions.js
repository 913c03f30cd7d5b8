// The actions on a queue.

import {
  actionDialog,
  api,
  command,
  curl,
  fmt,
  href,
  navigate,
  numberField,
  option,
  query,
  route,
  selectField,
  toast,
} from "../../kit.js";

const CHANGES = {
  pause: {
    done: "Queue paused",
    text: "The queue accepts batches but runs nothing until you resume it. Calls in flight finish.",
  },
  resume: { done: "Queue resumed", text: "The queue accepts batches and runs its waiting messages." },
  drain: {
    done: "Queue is draining",
    text: "The queue finishes its waiting messages, and rejects new batches until you resume it.",
  },
  clear: {
    done: "Queue cleared",
    text: "This cancels every unfinished batch in the queue, for all tenants. Their results so far are kept.",
  },
};

/**
 * Returns the actions that apply to a queue in its current state, with the main one first.
 * @param {any} queue
 */
export function queueActions(queue) {
  const { name, state } = queue;
  // A queue that a provider's error paused continues by itself, unless an operator pauses it too.
  const canPause = state !== "paused" || queue.pause_reason !== null;
  return [
    state !== "running" && { label: "Resume queue", run: () => change(name, "resume") },
    canPause && { label: "Pause queue", run: () => change(name, "pause") },
    { label: "Edit settings", run: () => editQueue(queue) },
    { label: "Scale workers", run: () => scale(name, queue.workers) },
    state !== "draining" && { label: "Drain queue", run: () => change(name, "drain") },
    { label: "Clear queue", danger: true, run: () => change(name, "clear") },
    {
      label: "Delete queue",
      danger: true,
      disabled: queue.waiting > 0 ? "Clear the queue, or wait until it is empty." : "",
      run: () => remove(name),
    },
  ].filter((action) => action !== false);
}

/** @param {any} [queue] Omit it to create a queue. */
export async function editQueue(queue) {
  const { createQueue, updateQueue } = await import("./settings.js");
  await (queue ? updateQueue(queue) : createQueue());
}

/**
 * Builds a command on a queue. A name that starts with a hyphen must follow `--`.
 * @param {string[]} words
 * @param {string} name
 * @param {string[]} options
 */
export const queueCommand = (words, name, options = []) =>
  name.startsWith("-") ? command(words, options, "--", name) : command(words, name, options);

/**
 * @param {string} name
 * @param {keyof typeof CHANGES} verb
 */
function change(name, verb) {
  actionDialog({
    ...CHANGES[verb],
    title: `${fmt.words(verb)} ${name}?`,
    submit: `${fmt.words(verb)} queue`,
    danger: verb === "clear",
    confirm: verb === "clear" ? name : undefined,
    command: () => queueCommand(["queues", verb], name),
    run: () => api.post(route`/v1/queues/${name}/${verb}`),
  });
}

/** @param {string} name */
function remove(name) {
  actionDialog({
    title: `Delete ${name}?`,
    text: "Its workers stop. Its batches stay readable, but cannot be retried or resumed.",
    submit: "Delete queue",
    danger: true,
    confirm: name,
    command: () => queueCommand(["queues", "delete"], name),
    run: () => api.delete(route`/v1/queues/${name}`),
    done: "Queue deleted",
    after: () => query.get("name") === name && navigate(href("batches")),
  });
}

/**
 * @param {string} name
 * @param {{per_node?: number, total?: number}} workers
 */
export function scale(name, { per_node, total }) {
  actionDialog({
    title: `Scale the workers of ${name}`,
    text: "Workers start or stop within seconds. A stopping worker finishes its calls first. More workers do not make more calls: the nodes' setting jobs.max_in_flight bounds those.",
    fields: [
      numberField({
        name: "workers",
        label: "Workers",
        value: total ?? per_node,
        min: 0,
        integer: true,
        required: true,
        half: true,
      }),
      selectField({
        name: "unit",
        label: "Counted",
        value: total === undefined ? "per_node" : "total",
        half: true,
        options: [
          ["per_node", "On each node"],
          ["total", "In the whole cluster"],
        ],
      }),
    ],
    submit: "Scale",
    command: ({ workers, unit }) => queueCommand(["workers"], name, option(`--${unit.replace("_", "-")}`, workers)),
    run: ({ workers, unit }) => api.put(route`/v1/queues/${name}/workers`, { [unit]: workers }),
    done: "Worker count changed",
  });
}

/**
 * @param {string} name
 * @param {string} subject Describes the selection.
 * @param {{class?: string, messages?: string[]}} selection
 */
export function redrive(name, subject, selection) {
  const path = route`/v1/queues/${name}/dead/redrive`;
  actionDialog({
    title: `Redrive ${subject}?`,
    text: "A redriven message runs again with a new set of attempts, unless its batch was cancelled or has expired.",
    submit: "Redrive",
    command: () => curl("POST", path, selection),
    run: () => api.post(path, selection),
    after: ({ redriven }) => toast(`${fmt.count(redriven, "message")} requeued`, redriven ? "good" : "warn"),
  });
}
