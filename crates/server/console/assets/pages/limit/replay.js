// Replays recorded requests or an access log against the draft of a limit.

import {
  FieldError,
  api,
  card,
  command,
  commandBlock,
  fileField,
  form,
  h,
  labelPairs,
  labelsField,
  notice,
  option,
  selectField,
  textField,
  update,
} from "../../kit.js";
import { piped } from "../limits/changes.js";

/** The largest file that fits in a request after Base64 encoding. */
const MAX_LOG_BYTES = 23_000_000;

const SOURCES = [
  ["900", "All recorded traffic (up to 15 minutes)"],
  ["300", "The last 5 minutes"],
  ["60", "The last minute"],
  ["log", "An access log"],
];

/** @param {ReturnType<typeof form>} editor @param {() => any} draft */
export function replayPanel(editor, draft) {
  const [warning, result] = [h("div"), h("div.stack")];
  let revision = 0;

  function outdate() {
    revision += 1;
    update(
      warning,
      result.hasChildNodes() && notice("warn", "This result is for earlier settings", "Replay again to update it."),
    );
  }

  /** @param {any} values */
  async function run(values) {
    if (!editor.validate()) return;
    const started = revision;
    const limit = draft();
    const traffic = values.log ? { log: await logOf(values) } : { seconds: Number(values.source) };
    try {
      const replayed = api.post("/v1/replay", { limit, ...traffic }, { params: { replace: true } });
      const [report, { comparison }] = await Promise.all([replayed, import("./comparison.js")]);
      result.replaceChildren(comparison(report), commandBlock(replayCommand(limit, values)));
      update(warning);
      if (revision !== started) outdate();
    } catch (error) {
      const { field, message } = /** @type {any} */ (error);
      if (!field?.startsWith("limit.") || field === "limit.algorithm") throw error;
      editor.showError(new FieldError(field.slice("limit.".length), message.replace(/^limit\./, "")));
    }
  }

  const controls = form({ fields: sourceFields(), submit: "Replay", scope: "admin", run, onInput: outdate });
  const text = "Runs past requests through the current limits and through your draft. Nothing is saved or charged.";
  return { el: h("div.stack", card({ title: "What would it have done?", text }, controls), warning, result), outdate };
}

function sourceFields() {
  const when = (/** @type {any} */ values) => values.source === "log";
  return [
    selectField({ name: "source", label: "Traffic", options: SOURCES }),
    fileField({
      name: "log",
      label: "Access log",
      required: true,
      when,
      hint: "From Apache, nginx, Caddy, Traefik or Envoy. Plain or gzip, up to 23 MB.",
    }),
    selectField({
      name: "endpoint",
      label: "Endpoint",
      half: true,
      when,
      options: [
        ["path", "The path"],
        ["route", "The path, with IDs as _"],
      ],
    }),
    selectField({
      name: "by",
      label: "User",
      half: true,
      when,
      options: [
        ["address", "The client's address"],
        ["login", "The login name"],
      ],
    }),
    textField({
      name: "format",
      label: "Log format",
      when,
      errors: ["log.format"],
      placeholder: "Detected automatically",
      suggestions: ["combined", "common", "vhost_combined", "json"],
    }),
    labelsField({ name: "labels", label: "Labels for every request", when, errors: ["log.labels"] }),
  ];
}

/** @param {any} values */
async function logOf({ log, format, endpoint, by, labels }) {
  if (log.size === 0) throw new FieldError("log", "The file is empty.");
  if (log.size > MAX_LOG_BYTES)
    throw new FieldError("log", "The file is over 23 MB. Compress it with gzip, or use tollgate replay.");
  const url = await new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result);
    reader.onerror = () => reject(new FieldError("log", "The file could not be read. Choose it again."));
    reader.readAsDataURL(log);
  });
  return { base64: url.slice(url.lastIndexOf(",") + 1), format: format || undefined, endpoint, by, labels };
}

/** @param {any} limit @param {any} values */
function replayCommand(limit, { source, log, format, endpoint, by, labels }) {
  const traffic = log
    ? [
        option("--log", log.name),
        option("--format", format),
        option("--endpoint", endpoint),
        option("--by", by),
        option("--label", labelPairs(labels)),
      ]
    : option("--seconds", source);
  return piped(limit, command("what-if", "-", "--replace", traffic));
}
