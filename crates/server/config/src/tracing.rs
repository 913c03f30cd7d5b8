//! The `tracing` section and its validation.

use std::collections::BTreeMap;

use serde::Deserialize;
use tollgate_api::{FieldError, Secret};

use super::checks::{in_range, secret_url};

/// Headers that describe the export request itself.
const RESERVED_HEADERS: [&str; 4] = ["content-encoding", "content-length", "content-type", "transfer-encoding"];

/// Export of OpenTelemetry spans for LLM calls.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `endpoint`")]
pub struct Tracing {
    /// URL of an OTLP/HTTP collector, such as `http://localhost:4318`. Tollgate appends `/v1/traces` unless the path
    /// ends with it.
    pub endpoint: Secret,
    /// Headers to send to the collector, such as `authorization`. Default: `{}`.
    #[serde(default)]
    pub headers: BTreeMap<String, Secret>,
    /// The `service.name` of the spans. Default: `tollgate`.
    #[serde(default = "default_service_name")]
    pub service_name: String,
    /// Share of calls that get a span, 0 to 1. A call with a `traceparent` header follows that header's sampling
    /// decision instead. Default: `1`.
    #[serde(default = "default_sample_ratio")]
    pub sample_ratio: f64,
}

fn default_service_name() -> String {
    "tollgate".to_owned()
}

fn default_sample_ratio() -> f64 {
    1.0
}

impl Tracing {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        secret_url("endpoint", &self.endpoint, &["http://", "https://"])?;
        if !(1..=256).contains(&self.service_name.chars().count()) {
            return Err(FieldError::new("service_name", "must have 1 to 256 characters"));
        }
        for (name, value) in &self.headers {
            let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
            if name.is_empty() || !is_name || RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
                return Err(FieldError::new("headers", "names must use only A-Z a-z 0-9 - _ and not be reserved"));
            }
            if !value.expose().bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
                return Err(FieldError::new(format!("headers.{name}"), "must be printable ASCII"));
            }
        }
        in_range("sample_ratio", &self.sample_ratio, &(0.0..=1.0))
    }
}
