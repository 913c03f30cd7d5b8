// Overrides of adaptive batch sizing.

import { actionDialog, api, command, curl, numberField, route } from "../../kit.js";

/** @param {boolean} frozen */
export function setFrozen(frozen) {
  // The audit log records the token, whose name may be too long for this field.
  const by = "console";
  return actionDialog({
    title: frozen ? "Freeze batch sizes" : "Resume adaptive sizing",
    text: frozen
      ? "Every lane keeps its batch size and concurrency. A lane that moves to another node returns to the initial size."
      : "Every lane learns from its calls again, starting at its current size.",
    submit: frozen ? "Freeze" : "Resume",
    command: () => command("sizing", frozen ? "freeze" : "adapt", "--author", by),
    run: () => api.put("/v1/sizing", { frozen, by }),
    done: frozen ? "Sizes frozen" : "Sizing resumed",
  });
}

/** @param {any} lane */
export function setBounds({ name, min_size, max_size }) {
  const path = route`/v1/sizing/bounds/${name}`;
  const size = { min: 1, integer: true, required: true, half: true, suffix: "items" };
  return actionDialog({
    title: `Bounds of ${name}`,
    text: "The batch size adapts within this range. Equal values fix it. The reduced and emergency modes can still lower it.",
    fields: [
      numberField({ ...size, name: "min_size", label: "Smallest size", value: min_size }),
      numberField({ ...size, name: "max_size", label: "Largest size", value: max_size }),
    ],
    submit: "Save bounds",
    command: (bounds) => curl("PUT", path, bounds),
    run: (bounds) => api.put(path, bounds),
    done: "Bounds saved",
  });
}

/** @param {any} lane */
export function removeBounds({ name }) {
  const path = route`/v1/sizing/bounds/${name}`;
  return actionDialog({
    title: `Remove the bounds of ${name}`,
    text: "The batch size can then be anything from 1 to the configured maximum.",
    submit: "Remove bounds",
    danger: true,
    command: () => curl("DELETE", path),
    run: () => api.delete(path),
    done: "Bounds removed",
  });
}
