//! The protobuf JSON mapping of requests and responses: <https://protobuf.dev/programming-guides/json/>.

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::descriptors::TimeUnit;
use crate::error::RlsError;
use crate::messages::{
    Descriptor, DescriptorStatus, Entry, MAX_DESCRIPTORS, OK, Override, RateLimitRequest, RateLimitResponse,
    check_counts,
};
use crate::metadata;

// The mapping accepts both spellings of a field name, and `null` for any field.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a rate limit request")]
struct JsonRequest {
    domain: Option<String>,
    descriptors: Option<Vec<JsonDescriptor>>,
    #[serde(alias = "hitsAddend")]
    hits_addend: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a descriptor")]
struct JsonDescriptor {
    entries: Option<Vec<JsonEntry>>,
    limit: Option<JsonOverride>,
    #[serde(alias = "hitsAddend")]
    hits_addend: Option<Box<RawValue>>,
    #[serde(alias = "isNegativeHits")]
    is_negative_hits: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a descriptor entry")]
struct JsonEntry {
    key: Option<String>,
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a limit override")]
struct JsonOverride {
    #[serde(alias = "requestsPerUnit")]
    requests_per_unit: Option<Box<RawValue>>,
    unit: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(expecting = "a rate limit request")]
struct RequestOutline<D> {
    descriptors: Option<Vec<D>>,
}

#[derive(Deserialize)]
#[serde(expecting = "a descriptor")]
struct DescriptorOutline {
    entries: Option<Vec<IgnoredAny>>,
}

/// Counts the descriptors and then their entries without storing them: a list of `IgnoredAny` takes no memory.
fn check_size(body: &[u8]) -> Result<(), RlsError> {
    check_counts(parse::<RequestOutline<IgnoredAny>>(body)?.descriptors.unwrap_or_default().iter().map(|_| 0))?;
    let descriptors = parse::<RequestOutline<DescriptorOutline>>(body)?.descriptors.unwrap_or_default();
    check_counts(descriptors.iter().map(|descriptor| descriptor.entries.as_ref().map_or(0, Vec::len)))
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, RlsError> {
    serde_json::from_slice(body).map_err(|error| RlsError::Invalid(error.to_string()))
}

pub(crate) fn parse_request(body: &[u8]) -> Result<RateLimitRequest, RlsError> {
    if body.len() > 2 * MAX_DESCRIPTORS {
        check_size(body)?;
    }
    let request: JsonRequest = parse(body)?;
    Ok(RateLimitRequest {
        domain: request.domain.unwrap_or_default().into(),
        descriptors: request.descriptors.into_iter().flatten().map(descriptor).collect::<Result<_, _>>()?,
        hits_addend: request.hits_addend.map_or(Ok(0), |hits| integer("hitsAddend", &hits))?,
    })
}

fn descriptor(descriptor: JsonDescriptor) -> Result<Descriptor, RlsError> {
    let entry = |JsonEntry { key, value }| Entry {
        key: key.unwrap_or_default().into(),
        value: value.unwrap_or_default().into(),
    };
    Ok(Descriptor {
        entries: descriptor.entries.into_iter().flatten().map(entry).collect(),
        limit: descriptor.limit.map(limit_override).transpose()?,
        hits_addend: descriptor.hits_addend.map(|hits| integer("hitsAddend", &hits)).transpose()?,
        is_negative_hits: descriptor.is_negative_hits.unwrap_or(false),
    })
}

fn limit_override(limit: JsonOverride) -> Result<Override, RlsError> {
    let requests_per_unit = limit.requests_per_unit.map_or(Ok(0), |requests| integer("requestsPerUnit", &requests))?;
    let unit = match limit.unit {
        None => 0,
        Some(unit) => match serde_json::from_str::<String>(unit.get()) {
            Ok(name) => TimeUnit::from_name(&name).map_or(0, |unit| unit as i32),
            Err(_) => integer("unit", &unit)?,
        },
    };
    Ok(Override { requests_per_unit, unit })
}

/// Reads an unsigned integer, which may be quoted or have an exponent.
fn integer<T: TryFrom<u64>>(field: &str, value: &RawValue) -> Result<T, RlsError> {
    let number = value.get().trim_matches('"').parse::<serde_json::Number>().ok();
    let is_whole = |float: &f64| float.fract() == 0.0 && (0.0..u64::MAX as f64).contains(float);
    let whole = number.and_then(|number| number.as_u64().or_else(|| Some(number.as_f64().filter(is_whole)? as u64)));
    whole
        .and_then(|whole| T::try_from(whole).ok())
        .ok_or_else(|| RlsError::Invalid(format!("{field} must be an unsigned {}-bit integer", 8 * size_of::<T>())))
}

pub(crate) fn render_response(response: &RateLimitResponse) -> String {
    let headers =
        response.response_headers_to_add.iter().map(|header| json!({"key": header.key, "value": header.value}));
    let response = object(vec![
        ("overallCode", code(response.overall_code)),
        ("statuses", response.statuses.iter().map(status).collect()),
        ("responseHeadersToAdd", headers.collect()),
        ("dynamicMetadata", response.dynamic_metadata.as_ref().map(metadata::to_json).into()),
    ]);
    response.to_string()
}

fn status(status: &DescriptorStatus) -> Value {
    let limit = status.current_limit.as_ref().map(|limit| {
        object(vec![
            ("name", limit.name.as_str().into()),
            ("requestsPerUnit", limit.requests_per_unit.into()),
            ("unit", TimeUnit::from_number(limit.unit).map(TimeUnit::name).into()),
        ])
    });
    object(vec![
        ("code", code(status.code)),
        ("currentLimit", limit.into()),
        ("limitRemaining", status.limit_remaining.into()),
        ("durationUntilReset", status.duration_until_reset.map(|reset| format!("{}s", reset.seconds)).into()),
    ])
}

fn code(code: i32) -> Value {
    Value::from(if code == OK { "OK" } else { "OVER_LIMIT" })
}

/// Builds an object without the fields that have their default value.
fn object(fields: Vec<(&str, Value)>) -> Value {
    let is_default =
        |value: &Value| value.is_null() || value == 0 || value == "" || value.as_array().is_some_and(Vec::is_empty);
    fields.into_iter().filter(|(_, value)| !is_default(value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_the_mapping_is_accepted() {
        let parse = |text: &str| parse_request(text.as_bytes()).expect(text);
        assert_eq!(
            parse(r#"{"hitsAddend":20,"descriptors":[{"hitsAddend":"0","limit":{"requestsPerUnit":5,"unit":"DAY"}}]}"#),
            parse(
                r#"{"domain":null,"hits_addend":2e1,
                    "descriptors":[{"entries":null,"hits_addend":0,"limit":{"requests_per_unit":"5","unit":4}}]}"#
            )
        );
    }

    #[test]
    fn oversized_lists_are_rejected_before_they_are_stored() {
        for descriptors in [vec![json!({}); 1_001], vec![json!({"entries": vec![json!({}); 101]}); 100]] {
            let body = json!({"descriptors": descriptors}).to_string();
            assert!(matches!(parse_request(body.as_bytes()), Err(RlsError::TooLarge(..))));
        }
    }

    #[test]
    fn unknown_fields_and_inexact_numbers_are_rejected() {
        for text in ["", r#"{"hits":1}"#, r#"{"hitsAddend":-1}"#, r#"{"hitsAddend":1.5}"#, r#"{"hitsAddend":5e9}"#] {
            assert!(parse_request(text.as_bytes()).is_err(), "{text}");
        }
    }
}
