/** Names for the generated types of the HTTP API. */

import type { components } from "./schema.js";

type Schemas = components["schemas"];

export type AcquireRequest = Omit<Schemas["AcquireRequest"], "slice">;
export type AcquireAnswer = Schemas["AcquireAnswer"];
export type LimitAnswer = Schemas["LimitAnswer"];
export type LimitDocument = Schemas["LimitDocument"];
export type Problem = Schemas["Problem"];
export type ReserveRequest = Schemas["ReserveRequest"];
export type ResetAnswer = Schemas["ResetAnswer"];
export type SettleAnswer = Schemas["SettleAnswer"];
export type SettleRequest = Schemas["SettleRequest"];

/** An admission or a denial. */
export type Decision = AcquireAnswer & {
  /** The node's `RateLimit`, `RateLimit-Policy` and `Retry-After` headers, with lowercase names. */
  headers: Record<string, string>;
};
