//! Wire types for the configured alert rules and routes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ExplainAnswer;

/// The response to `GET /v1/alerts/rules`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlertRuleList {
    /// The enabled rules, ordered by name. Each is explained for an alert without labels.
    pub rules: Vec<ExplainAnswer>,
    /// The routes. The first one that matches an alert selects its receivers.
    pub routes: Vec<AlertRoute>,
}

/// A route that sends matching alerts to receivers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlertRoute {
    /// The labels that an alert must match, each with its patterns. If empty, the route matches every alert.
    pub matchers: BTreeMap<String, Vec<String>>,
    /// Names of the receivers to notify.
    pub receivers: Vec<String>,
}
