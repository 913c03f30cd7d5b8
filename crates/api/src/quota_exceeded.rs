//! The problem document for a denied request.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::AcquireAnswer;

/// The IANA-registered problem type for a denial.
pub(crate) const QUOTA_EXCEEDED: &str = "https://iana.org/assignments/http-problem-types#quota-exceeded";

/// The body of a 429 response: problem details (RFC 9457) combined with the decision.
///
/// It contains all fields of an acquire response, so clients can parse it as one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a denial response")]
pub struct QuotaExceeded {
    /// Always `https://iana.org/assignments/http-problem-types#quota-exceeded`.
    #[serde(rename = "type")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uri-reference"))]
    pub kind: Cow<'static, str>,
    /// A short summary of the problem type.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub title: Cow<'static, str>,
    /// Always 429.
    #[cfg_attr(feature = "openapi", schema(minimum = 429, maximum = 429))]
    pub status: u16,
    /// A human-readable message that names the exceeded limits and the retry delay.
    pub detail: String,
    /// Names of the limits that denied the request.
    #[serde(rename = "violated-policies")]
    pub violated_policies: Vec<String>,
    /// The decision. Its fields are at the same level as the problem details.
    #[serde(flatten)]
    pub answer: AcquireAnswer,
}

impl From<AcquireAnswer> for QuotaExceeded {
    fn from(answer: AcquireAnswer) -> Self {
        let violated_policies = violated_policies(&answer);
        Self {
            kind: Cow::Borrowed(QUOTA_EXCEEDED),
            title: Cow::Borrowed("Quota exceeded"),
            status: 429,
            detail: detail(&violated_policies, answer.retry_after_ms),
            violated_policies,
            answer,
        }
    }
}

/// Returns the limits that denied the request. Shadow limits never deny, even when exceeded.
fn violated_policies(answer: &AcquireAnswer) -> Vec<String> {
    let denying = answer.limits.iter().filter(|limit| !limit.allowed && !limit.shadow);
    denying.map(|limit| limit.name.to_string()).collect()
}

fn detail(violated_policies: &[String], retry_after_ms: Option<u64>) -> String {
    let by = if violated_policies.is_empty() { String::new() } else { format!(" by {}", violated_policies.join(", ")) };
    match retry_after_ms {
        Some(wait_ms) => format!("The request was denied{by}; retry in {wait_ms} ms."),
        None => format!("The request was denied{by}; a ban denies all matching requests."),
    }
}
