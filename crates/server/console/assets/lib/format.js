// Formats values for display. A missing value is a dash, never a zero.

/** @typedef {number | bigint | null | undefined} Amount */
/** @typedef {Amount | string} Instant Unix milliseconds or ISO 8601 text. */

const MISSING = "–";

/** Creates the formatter on first use, because that is slow. @param {Intl.NumberFormatOptions} options */
function digits(options) {
  /** @type {Intl.NumberFormat} */
  let format;
  return (/** @type {number | bigint} */ value) => (format ??= new Intl.NumberFormat("en-US", options)).format(value);
}

const plain = digits({ maximumFractionDigits: 2 });
const cents = digits({ minimumFractionDigits: 2, maximumFractionDigits: 2 });
const short = digits({ notation: "compact", maximumSignificantDigits: 3 });
const small = digits({ maximumSignificantDigits: 2 });

/** @type {(format: (value: number) => string) => (value: Amount) => string} */
const amount = (format) => (value) =>
  value == null || !Number.isFinite(Number(value)) ? MISSING : format(Number(value));

/** @type {(format: (date: Date) => string) => (value: Instant) => string} */
const instant = (format) => (value) => {
  const date = new Date(typeof value === "string" ? value : Number(value ?? NaN));
  return Number.isNaN(date.getTime()) ? MISSING : format(date);
};

const decimal = amount((value) => (Math.abs(value) < 0.1 ? small(value) : plain(value)));

/** @param {Amount} value */
export const number = (value) => (typeof value === "bigint" ? plain(value) : decimal(value));
export const compact = amount((value) => (Math.abs(value) < 10 ? small(value) : short(value)));
export const rate = amount((value) => (value > 0 && value < 0.01 ? "<0.01/s" : `${compact(value)}/s`));

export const percent = amount((value) => {
  if (value > 0 && value < 0.001) return "<0.1%";
  if (value > 0.999 && value < 1) return "99.9%";
  return `${plain(Number((value * 100).toFixed(value < 0.1 || value > 0.99 ? 1 : 0)))}%`;
});

export const usd = amount((value) => {
  const size = Math.abs(value);
  return `${value < 0 ? "-" : ""}$${size > 0 && size < 0.0995 ? small(size) : cents(size)}`;
});

export const bytes = amount((value) => {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${plain(Number((value / 1024 ** power).toFixed(1)))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
});

/** Formats milliseconds with at most two units. */
export const duration = amount((ms) => {
  if (ms <= 0) return "0s";
  if (ms < 0.9995) return `${compact(ms * 1000)} µs`;
  if (ms < 999.5) return `${compact(ms)} ms`;
  if (ms < 10_000) return `${small(ms / 1000)}s`;

  const seconds = Math.round(ms / 1000);
  const parts = [seconds / 86_400, (seconds / 3600) % 24, (seconds / 60) % 60, seconds % 60].map(Math.floor);
  const first = parts.findIndex(Boolean);
  return [first, first + 1].flatMap((index) => (parts[index] ? plain(parts[index]) + "dhms"[index] : [])).join(" ");
});

export const time = instant((at) => at.toTimeString().slice(0, 8));

/** @param {Date} at @param {string} [timeZone] */
function day(at, timeZone) {
  const year = at.getUTCFullYear() === new Date().getUTCFullYear() ? undefined : "numeric";
  return at.toLocaleDateString("en-US", { year, month: "short", day: "numeric", timeZone });
}

/** Formats a UTC day, which is the day that budgets and reports use. */
export const date = instant((at) => day(at, "UTC"));
export const dateTime = instant((at) => `${day(at)}, ${time(at.getTime())}`);

export const relative = instant((at) => {
  const seconds = Math.round((at.getTime() - Date.now()) / 1000);
  const span = duration(Math.abs(seconds) * 1000);
  return seconds > 0 ? `in ${span}` : seconds > -2 ? "just now" : `${span.split(" ")[0]} ago`;
});

/** @param {Amount} value @param {string} noun */
export const count = (value, noun, plural = `${noun}s`) => `${number(value)} ${Number(value) === 1 ? noun : plural}`;

/** Turns an identifier such as `half_open` into words. @param {string | null | undefined} name */
export const words = (name) => (name ? name[0].toUpperCase() + name.slice(1).replaceAll("_", " ") : MISSING);
