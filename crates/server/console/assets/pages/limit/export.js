// Downloads one month of a limit's recorded usage as CSV.

import { actionDialog, api, command, downloadReport, option, quote, route, selectField } from "../../kit.js";
import { recordedMonths } from "../limits/months.js";

/** A report with a row for each day of 50,000 keys has more than a million rows. */
const TIMEOUT_MS = 300_000;

/** @param {string} month */
const titleOf = (month) =>
  new Date(month).toLocaleDateString("en-US", { year: "numeric", month: "long", timeZone: "UTC" });

/** @param {{name: string, calendar?: string}} limit */
export function exportUsage(limit) {
  const { name } = limit;
  const filename = (/** @type {string} */ month) => `usage-${name}-${month}.csv`;
  actionDialog({
    title: `Export the usage of ${name}`,
    text: "The file has the allowed, denied and overage units of all keys in one calendar month.",
    fields: [
      selectField({
        name: "month",
        label: "Month",
        half: true,
        options: recordedMonths(limit).map((month) => [month, titleOf(month)]),
      }),
      selectField({
        name: "by",
        label: "One row for each",
        half: true,
        options: [
          ["", "Key"],
          ["day", "Key and day"],
        ],
      }),
    ],
    submit: "Download CSV",
    command({ month, by }) {
      const options = [option("--since", month), option("--until", month), option("--by", by), "--csv"];
      return `${command("usage", name.startsWith("-") ? [options, "--", name] : [name, options])} > ${quote(filename(month))}`;
    },
    async run({ month, by }) {
      const params = { since: month, until: month, by, format: "csv" };
      downloadReport(filename(month), await api.get(route`/v1/usage/${name}`, params, { timeoutMs: TIMEOUT_MS }));
    },
  });
}
