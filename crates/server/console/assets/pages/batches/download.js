// Downloads a batch's results.

import { actionDialog, api, checkField, command, h, option, route, selectField, withParams } from "../../kit.js";
import { batchName, isActive } from "./status.js";

/** @param {any} batch */
export function downloadResults(batch) {
  const words = batchName(batch)
    .replace(/\.(csv|tsv|xlsx|txt|jsonl?)$/i, "")
    .slice(0, 48)
    .match(/[\p{L}\p{M}\p{N}]+/gu);
  const filename = (/** @type {string} */ format) => `${words?.join("-") ?? batch.id}-results.${format}`;
  actionDialog({
    title: "Download results",
    text: isActive(batch)
      ? "The batch has not finished, so the file has the results so far."
      : "One row per message, in the order of the input.",
    fields: [
      selectField({
        name: "format",
        label: "Format",
        value: "xlsx",
        options: [
          ["xlsx", "Excel workbook"],
          ["csv", "CSV"],
          ["jsonl", "JSON Lines"],
          ["json", "JSON"],
        ],
      }),
      checkField({
        name: "keep_columns",
        label: "Include the columns of the uploaded table",
        value: true,
        when: ({ format }) => format === "xlsx" || format === "csv",
      }),
      checkField({
        name: "bom",
        label: "Mark as UTF-8 for Excel",
        value: true,
        when: ({ format }) => format === "csv",
      }),
    ],
    submit: "Download",
    command: ({ format, keep_columns, bom }) =>
      command(
        "batches",
        "results",
        batch.id,
        option("--output", filename(format)),
        keep_columns && "--keep-columns",
        bom && "--bom",
      ),
    async run(values) {
      // A link streams to disk but cannot report an error, so first check that the results are readable.
      await api.get(route`/v1/batches/${batch.id}/messages`, { limit: 0 });
      h("a", {
        href: withParams(route`/v1/batches/${batch.id}/results`, values),
        download: filename(values.format),
      }).click();
    },
  });
}
