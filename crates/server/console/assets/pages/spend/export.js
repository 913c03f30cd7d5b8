// Downloads the selected report as CSV.
import { FieldError, actionDialog, api, checksField, command, downloadReport, fmt } from "../../kit.js";
import { GROUPS, groupBy, selection } from "./selection.js";

export function exportCsv() {
  const params = selection();
  const flags = Object.entries(params).map(([name, value]) => `--${name}=${value}`);
  actionDialog({
    title: "Export spend",
    text: "The file has the page's period and filters, and exact amounts.",
    submit: "Download CSV",
    fields: [
      checksField({
        name: "by",
        label: "One row for each",
        value: [groupBy(), "day"],
        options: [...GROUPS, "prefix", "day"].map((name) => [name, fmt.words(name)]),
      }),
    ],
    command: ({ by }) => `${command("spend", `--by=${by.join()}`, flags, "--csv")} > spend.csv`,
    async run({ by }) {
      if (!by.length) throw new FieldError("by", "Select at least one.");
      const text = await api.get("/v1/spend", { ...params, by: by.join(), format: "csv" }, { timeoutMs: 60_000 });
      downloadReport("spend.csv", text);
    },
  });
}
