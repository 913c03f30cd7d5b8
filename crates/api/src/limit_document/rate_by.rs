//! The rates of a limit that depend on a label.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use super::at_most;
use crate::{FieldError, integer, sizes, unique_map};

/// Maximum number of listed values. More rates than plans belong in the label itself.
const MAX_VALUES: usize = 1_000;

/// Selects the rate of a window by a label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a label and its rates, such as `{label: plan, values: {pro: 100000}}`")]
pub struct RateBy {
    /// The label, such as `plan`.
    pub label: String,
    /// The units in each period for up to 1,000 values of the label. If omitted, the label holds the number of units.
    #[serde(default, deserialize_with = "values", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub values: Option<BTreeMap<String, u64>>,
}

impl RateBy {
    pub(super) fn validate(&self) -> Result<(), FieldError> {
        sizes::validate_label_name("rate_by.label", &self.label)?;
        let Some(values) = &self.values else { return Ok(()) };
        if values.is_empty() {
            return Err(FieldError::new(
                "rate_by.values",
                "is empty: list a value, or omit it if the label holds the number",
            ));
        }
        at_most("rate_by.values", values.len(), MAX_VALUES, "values")?;
        values.keys().try_for_each(|value| {
            let problem = if value.contains('*') {
                Err("must be exact values, not patterns")
            } else {
                sizes::validate_label_value(value)
            };
            problem.map_err(|problem| FieldError::new("rate_by.values", problem))
        })
    }
}

#[derive(Deserialize)]
#[serde(transparent)]
struct Units(#[serde(deserialize_with = "integer::whole")] u64);

fn values<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<BTreeMap<String, u64>>, D::Error> {
    let values: BTreeMap<String, Units> = unique_map::deserialize(deserializer)?;
    Ok(Some(values.into_iter().map(|(value, Units(units))| (value, units)).collect()))
}
