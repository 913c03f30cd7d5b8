// Generated from crates/server/http/openapi.json by `npm run generate`. Do not edit.

export type paths = Record<string, never>;
export type webhooks = Record<string, never>;
export interface components {
    schemas: {
        /**
         * @description The decision for one request. The top-level values are those of the most restrictive matching limit.
         *
         *     This is the body of a 200 response. A 429 response has the same fields, plus problem details.
         */
        AcquireAnswer: {
            /** @description Whether the request is allowed. A denied request is not charged to any limit. */
            allowed: boolean;
            /** @description Whether a limit was decided without a quorum, according to its `on_unavailable` policy. */
            degraded: boolean;
            /** @description All matching limits, including shadow limits. Empty if no limit matched. */
            limits: components["schemas"]["LimitAnswer"][];
            /**
             * Format: int64
             * @description Units still available after this request, or `null` if no limit matched.
             */
            remaining: number | null;
            /** @description The reservation to pass to `POST /v1/settle`. Omitted if nothing was reserved. */
            reservation?: string | null;
            /**
             * Format: int64
             * @description Milliseconds until the most restrictive bucket is full if nothing more is charged, rounded up. Other buckets may
             *     take longer: see `limits`.
             */
            reset_after_ms: number;
            /**
             * Format: int64
             * @description Milliseconds to wait before a retry, rounded up. The retry succeeds unless other requests take the units first.
             *     It is 0 if the request is allowed, and omitted if a ban (a limit with a rate of 0) denies it. A request with
             *     `cost: 0` is not charged, and gets the decision for a cost of 1.
             */
            retry_after_ms?: number;
            /** @description Units that the client can spend locally on further requests. Present only if it requested a slice. */
            slice?: components["schemas"]["SliceAnswer"];
            /**
             * Format: int64
             * @description Milliseconds until the reservation expires. An expired reservation counts as fully spent.
             */
            ttl_ms?: number | null;
        };
        /** @description The body of `POST /v1/acquire`, which requests units from every matching limit. */
        AcquireRequest: {
            /**
             * Format: uint64
             * @description Cost in `requests`, the default unit. A cost of 0 checks the limits without charging them. Equivalent to
             *     `costs.requests`.
             * @default 1
             */
            cost?: number;
            /** @description Amounts by unit, such as `{"tokens": 1200, "requests": 1}`. */
            costs?: {
                [key: string]: number;
            };
            /** @description Endpoint of the request, such as `users/list`; also the value of the label `endpoint`. */
            endpoint: string;
            /** @description Up to 16 labels, which select the limits and buckets. Values are at most 256 bytes of UTF-8. Integers and booleans are converted to strings. */
            labels?: {
                [key: string]: string | number | boolean;
            };
            /**
             * @description An inline limit, applied in addition to the configured limits. It accepts all limit fields except `prefix`,
             *     `except`, `replaces`, `scope` and `shared_strict`.
             *     Its buckets are keyed by prefix, endpoint and labels (those in `by`, if set).
             *     `match` accepts only `{"endpoint": "*"}`, which omits the endpoint from the key. Changing the rate, the burst or
             *     `adaptive` preserves usage. Any other difference, such as `per` or the optional `name`, selects a separate
             *     bucket.
             */
            limit?: components["schemas"]["LimitDocument"];
            /** @description Up to 16 more inline limits, in the same format as `limit`. The request is charged to all its limits or none. */
            limits?: components["schemas"]["LimitDocument"][];
            /**
             * @description Namespace of the request. Each prefix has its own buckets.
             * @default app
             */
            prefix?: string;
            /**
             * Format: int64
             * @description Number of further identical requests that the client wants to decide locally, up to 1,000,000. If this request
             *     is allowed and all its limits enable `slices`, the response may contain a `slice` of up to this size. Only `POST
             *     /v1/acquire` grants slices.
             * @default 0
             */
            slice?: number;
            /**
             * Format: int64
             * @description Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes). With 0, the request does not wait.
             * @default 0
             */
            wait_ms?: number;
        };
        /**
         * @description A rate limiting algorithm.
         * @enum {string}
         */
        Algorithm: "token_bucket" | "sliding_window" | "fixed_window" | "leaky_bucket" | "concurrency";
        /**
         * @description The time zone of a calendar window: `utc`, or a name from the IANA Time Zone Database.
         *
         *     A day with a daylight saving transition has 23 or 25 hours.
         * @example Europe/Berlin
         */
        Calendar: string;
        /**
         * @description The guarantee that a limit provides when a node fails.
         * @enum {string}
         */
        Consistency: "exact" | "eventual";
        /**
         * @description `add` adds to the count, which is 0 if the counter does not exist. `refund` decreases it down to 0, and creates no
         *     counter. `set` replaces the count and its lifetime. `get` reads the counter, and `delete` reads and removes it.
         * @enum {string}
         */
        CounterAction: "add" | "refund" | "set" | "get" | "delete";
        /** @description An atomic operation on the counter that its prefix, endpoint and labels identify. */
        CounterOperation: {
            /** @description What to do. */
            action: components["schemas"]["CounterAction"];
            /**
             * Format: int64
             * @description The operand that `add`, `refund` and `set` require, up to 2^53 - 1. For `add` and `set` it can be as far below 0. A
             *     count stops at these bounds, too.
             */
            amount?: number;
            /**
             * @description Like `extend`, but the lifetime doubles with each further hit: `ttl_ms` at 1 above the limit, twice that at 2
             *     above it, and so on up to 50 years. It cannot be combined with `extend`.
             */
            backoff?: boolean;
            /** @description Endpoint of the counter. No configured limit, breaker or penalty applies to it. */
            endpoint: string;
            /** @description For an `add` with `limit` and `ttl_ms`: whether a count above the limit restarts the lifetime. */
            extend?: boolean;
            /** @description Up to 16 labels, which select the limits and buckets. Values are at most 256 bytes of UTF-8. Integers and booleans are converted to strings. */
            labels?: {
                [key: string]: string | number | boolean;
            };
            /**
             * Format: int64
             * @description For `add`: the highest count that the caller admits. The node adds regardless, and records the caller's decision
             *     for the console. If a counter without an expiry is within the limit, it gets the lifetime `ttl_ms`.
             */
            limit?: number;
            /**
             * Format: int64
             * @description For `set`, and for an `add` that creates the counter: its lifetime, from 1 ms to 50 years. Without it, the
             *     counter never expires.
             */
            ttl_ms?: number;
        };
        /** @description The counter after an operation, or before its deletion. */
        CounterResult: {
            /**
             * Format: int64
             * @description The count, which can be negative. Omitted if the counter does not exist, or the operation failed.
             */
            count?: number;
            /**
             * @description Why the operation failed. With status 503 it was not applied. With 504 it may have been, so a retry can count
             *     twice.
             */
            error?: components["schemas"]["Problem"];
            /**
             * Format: int64
             * @description Milliseconds until the counter expires. Omitted if it never does.
             */
            ttl_ms?: number;
        };
        /** @description The response to `POST /v1/counters`. The status is 200 even if operations fail. */
        CountersAnswer: {
            /**
             * @description True if an operation failed because the cluster was unavailable to this node. Prefer another node for the next
             *     request.
             */
            degraded: boolean;
            /** @description One result for each operation, in the same order. */
            results: components["schemas"]["CounterResult"][];
        };
        /** @description The body of `POST /v1/counters`. */
        CountersRequest: {
            /** @description 1 to 500 operations. Those on one counter are applied in order, and succeed or fail together. */
            operations: components["schemas"]["CounterOperation"][];
            /**
             * @description Namespace of the counters.
             * @default app
             */
            prefix?: string;
        };
        /** @description A pattern, or a list of alternative patterns. `*` matches any characters. */
        LabelPatterns: string | string[];
        /** @description State of one limit after the decision. */
        LimitAnswer: {
            /** @description Whether this limit had capacity for the request. In a denial, `false` marks the limits that were exceeded. */
            allowed: boolean;
            /**
             * Format: int64
             * @description Capacity of the bucket in units: the burst, or the window's quota.
             */
            limit: number;
            /** @description Name of the limit. */
            name: string;
            /**
             * Format: int64
             * @description Units still available after this request. If another limit denied the request, its cost is not subtracted. A
             *     leaky bucket admits one request at a time, so it reports 0 while it drains.
             */
            remaining: number;
            /**
             * Format: int64
             * @description Milliseconds until the bucket is full, rounded up.
             */
            reset_after_ms: number;
            /**
             * Format: int64
             * @description Milliseconds until this limit would allow the request, rounded up. It is 0 if the limit allows it now, and
             *     omitted for a ban.
             */
            retry_after_ms?: number;
            /** @description Whether this is a shadow limit, which counts and reports but never denies. Omitted if `false`. */
            shadow?: boolean;
            /**
             * Format: int32
             * @description The shard that hosts the bucket. Requests to its leader (see `GET /v1/cluster`) have the lowest latency.
             */
            shard: number;
            /**
             * @description Whether the bucket's state is unknown because its shard did not respond in time. Only shadow limits can be
             *     undecided. Omitted if `false`.
             */
            undecided?: boolean;
            /** @description Unit of `limit` and `remaining`. Omitted if the unit is `requests`. */
            unit?: string;
            /**
             * Format: int64
             * @description Units in use, up to the capacity. Only the response to a request with a cost of 0 has this field.
             */
            used?: number;
        };
        /**
         * @description A limit definition, as used in the configuration file and in `PUT /v1/limits/{name}`.
         *
         *     The algorithm determines which fields are required and which can be combined. A request may use the shorthands that the
         *     fields describe, and a response always has the plain form.
         */
        LimitDocument: {
            /**
             * @description If `true`, the limit is lowered under load and in the `reduced` and `emergency` modes (see `GET /v1/mode`). It
             *     never exceeds its configured value. Default: `false`.
             */
            adaptive?: boolean;
            /**
             * @description The rate limiting algorithm. If omitted, a limit without `burst_limit` that has `rate_by` or a period of a minute
             *     or more is a `sliding_window`, and any other is a `token_bucket`.
             */
            algorithm?: components["schemas"]["Algorithm"];
            /**
             * @description The label with the day of the month, from 1 to 31, on which a bucket's window starts. Requires a `calendar` and
             *     a period of `1mo`. If omitted, months start on the first.
             * @example billing_day
             */
            anchor?: string;
            /**
             * Format: int64
             * @description Capacity of a token or leaky bucket in units, or the number of permits for `concurrency`. Not allowed for
             *     windows. If omitted, it equals the rate.
             */
            burst_limit?: number;
            /**
             * @description Up to 17 labels whose values select the bucket. A single label needs no list. `ip/64` uses the first 64 bits of the
             *     `ip` label. If empty, the limit has one bucket per prefix. Default: `[]`.
             */
            by?: string[];
            /**
             * @description Aligns a `fixed_window` of `1d`, `1w` or `1mo` to the calendar in this time zone: `utc`, or a name such as
             *     `Europe/Berlin`. If omitted, windows are aligned to the Unix epoch.
             */
            calendar?: components["schemas"]["Calendar"];
            /** @description The guarantee that the limit provides when a node fails. Default: `exact`. */
            consistency?: components["schemas"]["Consistency"];
            /** @description Requests that are exempt from the limit, written like `match`: all labels of the map must match. With a list of maps, a request that matches any of them is exempt. */
            except?: ({
                endpoint?: components["schemas"]["LabelPatterns"];
            } & {
                [key: string]: components["schemas"]["LabelPatterns"];
            }) | ({
                endpoint?: components["schemas"]["LabelPatterns"];
            } & {
                [key: string]: components["schemas"]["LabelPatterns"];
            })[];
            /**
             * @description Up to 8 durations from `1s` to `30d`. A denial blocks its key for the first, and each repeat within a day of a
             *     block's end takes the next. A single duration needs no list. If omitted or empty, a denial blocks nothing.
             */
            lockout?: components["schemas"]["Period"][];
            /**
             * @description Up to 17 labels that a request must match, each with a value, a `*` pattern, a network such as `10.0.0.0/8`, or a
             *     list of them. `endpoint` also takes a route, such as `/users/{id}`. If empty, the limit matches every request.
             *     Default: `{}`.
             */
            match?: {
                [key: string]: components["schemas"]["LabelPatterns"];
            };
            /**
             * Format: int64
             * @description Maximum number of units that a settlement can charge beyond its reservation. If omitted, it is ten times the
             *     burst, or of a window's rate.
             */
            max_debt?: number;
            /**
             * Format: int64
             * @description Maximum number of unused units that a crash can cost a bucket, apart from a token bucket's refill and slices. It
             *     can be up to 10% of the burst or of a window's rate, and must be 0 for `leaky_bucket` and `concurrency`.
             *     Default: 0 if the period exceeds an hour or the limit is a budget, and otherwise just under 10%.
             */
            max_loss?: number;
            /**
             * @description Name of the limit in responses, headers and metrics: 1 to 64 characters from `A-Z a-z 0-9 _ . -`, not starting
             *     with a dot. Required, except in an inline limit or when the URL path supplies it.
             */
            name?: string;
            /** @description How requests are decided while their shard has no quorum. Default: `error`. */
            on_unavailable?: components["schemas"]["OnUnavailable"];
            /**
             * @description The period of `rate`, such as `1s`, `1d` or `15 minutes`. Required if `rate` is a number above 0, except for
             *     `concurrency`, where it is an alternative to `ttl`. `1mo` requires `calendar`.
             */
            per?: components["schemas"]["Period"];
            /** @description Restricts the limit to requests with this prefix. If omitted, the limit matches every prefix. */
            prefix?: string;
            /**
             * Format: int64
             * @description Units allowed in each `per` period, or a text that sets both, such as `100/min` or `5 per 15 minutes`. A value of
             *     0 is a ban, which denies all matching requests without a retry time. For `concurrency`, this is an alternative to
             *     `burst_limit`. Other algorithms require either `rate` or `requests_per_minute`.
             */
            rate?: number;
            /**
             * @description Selects the rate of a window by a label, such as a customer's plan. A bucket keeps its usage when the label
             *     changes. Other requests get `rate`, and a `rate` of 0 denies only those. If omitted, all requests get `rate`.
             */
            rate_by?: components["schemas"]["RateBy"];
            /**
             * @description If `true`, the allowed and denied units of each key are kept by hour for 14 days, and by day for 400 days.
             *     `GET /v1/usage/{limit}` reports them. Default: `false`.
             */
            record?: boolean;
            /**
             * @description Up to 16 limits that do not apply to a request that matches this one. They must count the same unit. A single name
             *     needs no list. If omitted or empty, all matching limits apply.
             */
            replaces?: string[];
            /**
             * Format: int64
             * @description Units per minute: shorthand for `rate` with `per: 1m`. A value of 0 bans all matching requests. If omitted, set
             *     `rate` and `per`. Not allowed for `concurrency`.
             */
            requests_per_minute?: number;
            /**
             * @description With `region`, each region has its own buckets and admits the full limit. A request counts in the region of the
             *     node that receives it. Default: `global`.
             */
            scope?: components["schemas"]["LimitScope"];
            /** @description If `true`, the limit counts and reports usage but never denies a request. Default: `false`. */
            shadow?: boolean;
            /**
             * @description If `true`, requests are decided in Redis, using counters shared with legacy rate limiters. Requires a one-minute
             *     sliding window that matches a single endpoint. If Redis does not respond within 300 ms, `on_unavailable`
             *     applies: with `local` or `allow`, the cluster decides alone. Default: `false`.
             */
            shared_strict?: boolean;
            /**
             * @description Lets busy clients and nodes take units in advance and decide requests locally. If omitted,
             *     the bucket's leader decides every request.
             */
            slices?: components["schemas"]["SlicesDocument"];
            /** @description Origin of the current definition, as reported by `GET /v1/limits`. Ignored on input. */
            source?: components["schemas"]["LimitSource"];
            /**
             * @description Lifetime of a reservation (`1s` to `7d`) or, for `concurrency`, of a permit (`1ms` to `7d`). If omitted,
             *     reservations last ten minutes and permits one minute.
             */
            ttl?: components["schemas"]["Period"];
            /**
             * @description The unit that the limit counts, such as `tokens`. The limit matches only requests with a cost in this unit.
             *     Default: `requests`.
             * @example tokens
             */
            unit?: string;
            /**
             * @description Up to 8 percentages of a window's rate, from 1 to 100. A key that reaches one causes a notification, once in
             *     each window. A single percentage needs no list. If omitted or empty, no notification is sent.
             */
            warn_at?: number[];
        };
        /**
         * @description The nodes that share a limit's buckets.
         * @enum {string}
         */
        LimitScope: "global" | "region";
        /**
         * @description Origin of a limit.
         * @enum {string}
         */
        LimitSource: "file" | "api" | "provider";
        /**
         * @description How requests are decided once their shard has had no quorum for `cluster.quorum_timeout` (2 seconds by default).
         *     Before that, a request that times out is rejected with 503 and `Retry-After`.
         * @enum {string}
         */
        OnUnavailable: "error" | "local" | "deny" | "allow";
        Period: string | number;
        /**
         * @description An error in the problem details format (RFC 9457). Responses with a status of 400 or above have this body, as
         *     `application/problem+json`.
         */
        Problem: {
            /** @description A human-readable explanation of this error. */
            detail: string;
            /** @description The invalid request field, such as `labels.user`. Omitted if the error does not concern a single field. */
            field?: string | null;
            /**
             * Format: int32
             * @description Milliseconds to wait before a retry, rounded up. Omitted if unknown.
             */
            retry_after_ms?: number;
            /**
             * Format: int32
             * @description The HTTP status of the response, 400 to 599.
             */
            status: number;
            /** @description A short summary, which is the same for all problems of this type. */
            title: string;
            /**
             * Format: uri-reference
             * @description A URI that identifies the problem type, or `about:blank` if the HTTP status fully describes it.
             */
            type: string;
        };
        /**
         * @description The body of a 429 response: problem details (RFC 9457) combined with the decision.
         *
         *     It contains all fields of an acquire response, so clients can parse it as one.
         */
        QuotaExceeded: components["schemas"]["AcquireAnswer"] & {
            /** @description A human-readable message that names the exceeded limits and the retry delay. */
            detail: string;
            /**
             * Format: int32
             * @description Always 429.
             */
            status: number;
            /** @description A short summary of the problem type. */
            title: string;
            /**
             * Format: uri-reference
             * @description Always `https://iana.org/assignments/http-problem-types#quota-exceeded`.
             */
            type: string;
            /** @description Names of the limits that denied the request. */
            "violated-policies": string[];
        };
        /** @description Selects the rate of a window by a label. */
        RateBy: {
            /** @description The label, such as `plan`. */
            label: string;
            /** @description The units in each period for up to 1,000 values of the label. If omitted, the label holds the number of units. */
            values?: {
                [key: string]: number;
            };
        };
        /** @description The response to `POST /v1/renew`. */
        RenewAnswer: {
            /** @description The reservation, unchanged. */
            reservation: string;
            /**
             * Format: int64
             * @description Milliseconds until the reservation's first permit expires.
             */
            ttl_ms: number;
        };
        /** @description The body of `POST /v1/renew`. */
        RenewRequest: {
            /** @description The `reservation` of a request that matched a concurrency limit. */
            reservation: string;
        };
        /** @description The body of `POST /v1/reserve`, which reserves units from every matching limit. */
        ReserveRequest: {
            /**
             * Format: uint64
             * @description Estimated cost in `requests`, the default unit. Report the actual usage with `POST /v1/settle`. Equivalent to
             *     `costs.requests`.
             * @default 1
             */
            cost?: number;
            /** @description Amounts by unit, such as `{"tokens": 1200, "requests": 1}`. */
            costs?: {
                [key: string]: number;
            };
            /** @description Endpoint of the request, such as `users/list`; also the value of the label `endpoint`. */
            endpoint: string;
            /** @description Up to 16 labels, which select the limits and buckets. Values are at most 256 bytes of UTF-8. Integers and booleans are converted to strings. */
            labels?: {
                [key: string]: string | number | boolean;
            };
            /**
             * @description An inline limit, applied in addition to the configured limits. It accepts all limit fields except `prefix`,
             *     `except`, `replaces`, `scope` and `shared_strict`.
             *     Its buckets are keyed by prefix, endpoint and labels (those in `by`, if set).
             *     `match` accepts only `{"endpoint": "*"}`, which omits the endpoint from the key. Changing the rate, the burst or
             *     `adaptive` preserves usage. Any other difference, such as `per` or the optional `name`, selects a separate
             *     bucket.
             */
            limit?: components["schemas"]["LimitDocument"];
            /** @description Up to 16 more inline limits, in the same format as `limit`. The request is charged to all its limits or none. */
            limits?: components["schemas"]["LimitDocument"][];
            /**
             * @description Namespace of the request. Each prefix has its own buckets.
             * @default app
             */
            prefix?: string;
            /**
             * Format: uint64
             * @description Lifetime of the reservation in milliseconds, 1,000 to 86,400,000 (one day). Defaults to the shortest `ttl` of
             *     its limits. It does not apply to permits, which last for their own limit's `ttl`.
             */
            ttl_ms?: number | null;
            /**
             * Format: int64
             * @description Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes). With 0, the request does not wait.
             * @default 0
             */
            wait_ms?: number;
        };
        /** @description The response to `POST /v1/reset`. */
        ResetAnswer: {
            /**
             * Format: int64
             * @description Number of buckets that were reset: one for each inline limit.
             */
            buckets: number;
        };
        /** @description The response to `POST /v1/settle`. */
        SettleAnswer: {
            /**
             * Format: int64
             * @description Requests that were spent.
             */
            actual: number;
            /**
             * Format: int64
             * @description Requests charged beyond the reservation. With several buckets, this is the largest charge. Permits incur no
             *     extra charge.
             */
            charged: number;
            /** @description The reservation that is now settled. */
            reservation: string;
            /**
             * Format: int64
             * @description Requests that were reserved.
             */
            reserved: number;
            /**
             * Format: int64
             * @description Requests refunded, rounded to the nearest integer. With several buckets, this is the smallest refund. It is less
             *     than the unused amount if the bucket has since refilled, and 0 if the units were counted as spent after a crash.
             */
            returned: number;
            /** @description The settlement of each reserved unit other than `requests`. Omitted if there is none. */
            units?: {
                [key: string]: components["schemas"]["SettledUnits"];
            };
        };
        /** @description The body of `POST /v1/settle`. */
        SettleRequest: {
            /**
             * Format: uint64
             * @description Actual usage in `requests`. Unused units are refunded, and any excess is charged. Equivalent to
             *     `actuals.requests`.
             */
            actual?: number;
            /** @description Amounts by unit, such as `{"tokens": 1200, "requests": 1}`. */
            actuals?: {
                [key: string]: number;
            };
            /** @description The `reservation` returned by `POST /v1/reserve`. */
            reservation: string;
        };
        /** @description The result of a settlement for one unit, such as `tokens`. */
        SettledUnits: {
            /**
             * Format: int64
             * @description Units that were spent.
             */
            actual: number;
            /**
             * Format: int64
             * @description Units that were charged beyond the reservation.
             */
            charged: number;
            /**
             * Format: int64
             * @description Units that were reserved.
             */
            reserved: number;
            /**
             * Format: int64
             * @description Units that were refunded.
             */
            returned: number;
        };
        /** @example 0.1 */
        Share: number;
        /** @description A granted slice, which lets the client allow further identical requests locally. */
        SliceAnswer: {
            /**
             * Format: int64
             * @description Number of requests that the client may allow locally.
             */
            requests: number;
            /** @description The slice's reservation. As soon as the slice ends, pass it to `POST /v1/settle` with the units used. */
            reservation: string;
            /**
             * Format: int64
             * @description Lifetime of the slice in milliseconds, measured from when the client sent its request.
             */
            ttl_ms: number;
        };
        /**
         * @description The slice settings of a limit. A slice is charged in full before it is granted, so the limit holds even if the
         *     client fails. If a client crashes, its unused units are lost until the bucket refills.
         */
        SlicesDocument: {
            /** @description Maximum fraction of a bucket's remaining units in one slice, 0.001 to 1. Default: `0.1`. */
            max_share?: components["schemas"]["Share"];
            /** @description Maximum lifetime of a slice, `10ms` to `5s`. Default: `200ms`. */
            ttl?: components["schemas"]["Period"];
        };
    };
    responses: never;
    parameters: never;
    requestBodies: never;
    headers: never;
    pathItems: never;
}
export type $defs = Record<string, never>;
export type operations = Record<string, never>;
