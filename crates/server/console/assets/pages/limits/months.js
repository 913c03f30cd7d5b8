// The months for which a limit has recorded usage.

/** The ledger stores 400 days, which always include this many whole months. */
const MONTHS = 13;

/** Returns months such as `2026-03` in the limit's time zone, the current one first. @param {{calendar?: string}} limit */
export function recordedMonths({ calendar: timeZone = "UTC" }) {
  const now = new Date().toLocaleDateString("en-US", { timeZone, year: "numeric", month: "numeric" });
  const [month, year] = now.split("/").map(Number);
  return Array.from({ length: MONTHS }, (_, age) =>
    new Date(Date.UTC(year, month - 1 - age)).toISOString().slice(0, 7),
  );
}
