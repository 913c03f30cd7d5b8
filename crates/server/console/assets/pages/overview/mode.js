// The operating mode and its manual override.

import { actionDialog, api, button, command, fmt, h, notice, selectField } from "../../kit.js";

/** @type {Record<string, string>} */
const EFFECTS = {
  normal: "full adaptive limits and batch sizes",
  reduced: "lower adaptive limits and smaller batches",
  emergency: "minimal adaptive limits and batch sizes",
};
const MINUTES = [
  ["10", "10 minutes"],
  ["60", "1 hour"],
  ["360", "6 hours"],
  ["1440", "1 day"],
  ["10080", "1 week"],
];

/** @param {{mode: string, mode_until_ms: number | null}} overview */
export function modeNotice({ mode, mode_until_ms: until }) {
  if (mode === "normal" && !until) return null;
  const cause = until ? `The override ends ${fmt.relative(until)}.` : "The mode was selected automatically.";
  const end = until && button("End override", { small: true, scope: "admin", onclick: endOverride });
  return notice(
    mode === "normal" ? "info" : "warn",
    `The cluster runs with ${EFFECTS[mode]}`,
    h("div.row", cause, end),
  );
}

export function overrideMode() {
  const modes = Object.entries(EFFECTS).map(([mode, effect]) => [mode, `${fmt.words(mode)}: ${effect}`]);
  actionDialog({
    title: "Override mode",
    text: "The override applies to every node. Automatic selection resumes when it ends.",
    fields: [
      selectField({ name: "mode", label: "Mode", options: modes, value: "reduced" }),
      selectField({ name: "minutes", label: "Duration", options: MINUTES, value: "60", errors: ["ttl_ms"] }),
    ],
    submit: "Override",
    command: ({ mode, minutes }) => command("mode", mode, "--for", `${minutes}m`),
    run: ({ mode, minutes }) => api.put("/v1/mode", { mode, ttl_ms: minutes * 60_000, by: "console" }),
    done: "Mode overridden",
  });
}

function endOverride() {
  actionDialog({
    title: "End override",
    text: "The cluster resumes selecting its mode automatically.",
    submit: "End override",
    command: () => command("mode", "normal", "--for", "0s"),
    run: () => api.put("/v1/mode", { mode: "normal", ttl_ms: 0, by: "console" }),
    done: "Override ended",
  });
}
