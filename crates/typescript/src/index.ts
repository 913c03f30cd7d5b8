export type * from "./api.js";
export { type CallOptions, Client, type ClientOptions } from "./client.js";
export { ProtocolError, RejectedError, TollgateError, UnavailableError, UsageError } from "./errors.js";
export type { FailureOptions } from "./failures.js";
