/** Checks of options, which JavaScript callers pass without a compiler's help. */

import { UsageError } from "./errors.js";

/** Rejects unknown options, because a misspelled one would silently keep its default. */
export function checkKnown(options: object, known: readonly string[]): void {
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown !== undefined) {
    throw new UsageError(`unknown option ${JSON.stringify(unknown)}; expected one of: ${known.join(", ")}`);
  }
}

export function checkInteger(name: string, value: number, min: number, max: number): number {
  if (!Number.isInteger(value) || value < min || value > max) {
    const shown = typeof value === "string" ? `the string ${JSON.stringify(value)}` : String(value);
    throw new UsageError(`${name} must be an integer from ${min} to ${max}, not ${shown}`);
  }
  return value;
}

export function checkName(option: string, value: string | undefined): string {
  if (typeof value !== "string" || value === "") {
    throw new UsageError(`${option} is required: it identifies this limiter's counts in every process`);
  }
  return value;
}
