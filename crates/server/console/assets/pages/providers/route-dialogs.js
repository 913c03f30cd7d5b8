// Creates, edits and removes routes.
import {
  FieldError,
  actionDialog,
  api,
  button,
  checkField,
  command,
  field,
  h,
  option,
  route,
  selectField,
  textField,
  toJson,
} from "../../kit.js";

/** @typedef {{id: string, model?: string, priority?: number, weight?: number}} Target */

export const STRATEGIES = new Map([
  ["priority", "By priority"],
  ["weighted", "By weight"],
  ["least_loaded", "Least loaded"],
  ["lowest_cost", "Lowest cost"],
]);

export const ON_LIMIT = new Map([
  ["wait", "Wait"],
  ["fallback", "Try the next provider"],
  ["fail", "Fail"],
]);

/**
 * @param {string[]} providers The IDs of all providers.
 * @param {any} [existing] The route to edit. It keeps the settings that the form does not show.
 */
export function putRoute(providers, existing) {
  actionDialog({
    title: existing ? `Edit ${existing.name}` : "Create route",
    text: "Clients use the route's name as their model, or as ROUTE/MODEL if its providers name none.",
    submit: existing ? "Save" : "Create route",
    fields: [
      !existing && textField({ name: "name", label: "Name", required: true }),
      targetsField(providers, existing?.providers ?? [{ id: providers[0] }]),
      selectField({
        name: "strategy",
        label: "Strategy",
        options: [...STRATEGIES],
        value: existing?.strategy,
        half: true,
      }),
      selectField({
        name: "on_limit",
        label: "At a provider's limit",
        options: [...ON_LIMIT],
        value: existing?.on_limit,
        half: true,
      }),
      checkField({
        name: "translate",
        label: "Translate between the OpenAI and Anthropic formats",
        value: existing?.translate,
      }),
    ],
    command: (values) => putCommand({ ...existing, ...values }),
    async run(values) {
      const body = { ...existing, ...values };
      if (body.name.startsWith(".")) throw new FieldError("name", "Must not start with a dot.");

      // A PUT replaces whatever has the name.
      const stored = (await api.get("/v1/routes")).routes.find((/** @type {any} */ other) => other.name === body.name);
      if (stored && !existing) throw new FieldError("name", "A route with this name exists.");
      if (existing && toJson(stored ?? null) !== toJson(existing))
        throw new Error("The route changed while you edited it. Close this dialog and edit it again.");
      return api.put(route`/v1/routes/${body.name}`, body);
    },
    done: "Route saved",
  });
}

/** @param {{name: string}} route */
export function removeRoute({ name }) {
  actionDialog({
    title: `Remove ${name}`,
    text: "Calls and queues can no longer use this route. Its providers remain.",
    submit: "Remove route",
    danger: true,
    command: () => command("routes", "remove", name),
    run: () => api.delete(route`/v1/routes/${name}`),
    done: "Route removed",
  });
}

/** @param {any} body */
function putCommand(body) {
  const target = (/** @type {Target} */ { id, model, priority, weight }) =>
    `${id}${model ? `/${model}` : ""}:${priority}:${weight}`;
  const settings = ["strategy", "on_limit", "attempts", "deadline_ms", "larger_model", "hedge", "jitter", "translate"];
  return command(
    "routes",
    "put",
    body.name || "NAME",
    option("--provider", body.providers.map(target)),
    option("--model", body.models),
    settings.flatMap((name) => option(`--${name.replace("_", "-")}`, body[name])),
    body.cache === false && "--no-cache",
    body.deduplication === false && "--no-deduplication",
  );
}

/**
 * An editable list of providers, each with a model, a priority and a weight.
 * @param {string[]} providers
 * @param {Target[]} value
 */
function targetsField(providers, value) {
  /** @type {Map<Element, () => Target>} */
  const readers = new Map();
  const rows = h("div.stack.tight");
  const changed = () => rows.dispatchEvent(new Event("input", { bubbles: true }));

  /** @param {Target} target */
  function append(target) {
    const id = h(
      "select",
      { "aria-label": "Provider" },
      providers.map((name) => h("option", name)),
    );
    id.value = target.id;
    const model = h("input", { "aria-label": "Model", placeholder: "As requested", value: target.model ?? "" });
    const priority = h("input", { "aria-label": "Priority", inputmode: "numeric", value: target.priority ?? 0 });
    const weight = h("input", { "aria-label": "Weight", inputmode: "numeric", value: target.weight ?? 1 });
    const onclick = () => {
      readers.delete(row);
      row.remove();
      add.focus();
      changed();
    };
    const row = h(
      "div.providers-target",
      id,
      model,
      priority,
      weight,
      button("Remove from route", { icon: "x", iconOnly: true, kind: "ghost", onclick }),
    );
    readers.set(row, () => ({
      id: id.value,
      model: model.value.trim() || undefined,
      priority: Number(priority.value),
      weight: Number(weight.value || 1),
    }));
    rows.append(row);
  }
  const get = () => [...readers.values()].map((read) => read());
  const set = (/** @type {Target[]} */ targets) => {
    readers.clear();
    rows.replaceChildren();
    targets.forEach(append);
  };
  const check = () =>
    get().every(({ priority, weight }) => [priority, weight].every(Number.isInteger))
      ? ""
      : "Priorities and weights must be whole numbers.";
  const onclick = () => {
    append({
      id: providers.find((name) => get().every(({ id }) => id !== name)) ?? providers[0],
      priority: readers.size,
    });
    changed();
  };

  const add = button("Add a provider", { icon: "plus", small: true, onclick });
  const titles = ["Provider", "Model", "Priority", "Weight"].map((title) => h("span", title));
  const control = h(
    "div.stack.tight",
    h("div.providers-target.muted.small", { "aria-hidden": "true" }, titles),
    rows,
    h("div", add),
  );
  return field({ name: "providers", label: "Providers", value, hint: "The lowest priority is tried first." }, control, {
    get,
    set,
    check,
  });
}
