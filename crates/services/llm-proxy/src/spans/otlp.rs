//! Encodes spans as an OTLP `ExportTraceServiceRequest`.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{self as trace, ResourceSpans, ScopeSpans, Status};
use prost::Message;
use tollgate_llm::SpanValue;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A finished span. Times are in Unix nanoseconds.
pub(super) struct Span {
    pub(super) ids: SpanIds,
    pub(super) name: String,
    pub(super) start_ns: u64,
    pub(super) end_ns: u64,
    pub(super) attributes: BTreeMap<&'static str, SpanValue>,
    pub(super) is_error: bool,
}

/// The place of a span in its trace.
pub(super) struct SpanIds {
    pub(super) trace: u128,
    pub(super) span: u64,
    pub(super) parent: Option<u64>,
}

pub(super) fn export_request(service_name: &str, spans: &[Span]) -> Vec<u8> {
    let attributes =
        vec![key_value("service.name", &service_name.into()), key_value("service.version", &VERSION.into())];
    let scope = InstrumentationScope { name: "tollgate".to_owned(), version: VERSION.to_owned(), ..Default::default() };
    let spans = ScopeSpans { scope: Some(scope), spans: spans.iter().map(span).collect(), ..Default::default() };
    let resource = Some(Resource { attributes, ..Default::default() });
    let resource_spans = vec![ResourceSpans { resource, scope_spans: vec![spans], ..Default::default() }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

fn span(span: &Span) -> trace::Span {
    trace::Span {
        trace_id: span.ids.trace.to_be_bytes().into(),
        span_id: span.ids.span.to_be_bytes().into(),
        parent_span_id: span.ids.parent.map(|parent| parent.to_be_bytes().into()).unwrap_or_default(),
        name: span.name.clone(),
        kind: SpanKind::Client.into(),
        start_time_unix_nano: span.start_ns,
        end_time_unix_nano: span.end_ns,
        attributes: span.attributes.iter().map(|(key, value)| key_value(key, value)).collect(),
        status: span.is_error.then(|| Status { code: StatusCode::Error.into(), ..Default::default() }),
        ..Default::default()
    }
}

fn key_value(key: &str, value: &SpanValue) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(any_value(value)), ..Default::default() }
}

fn any_value(value: &SpanValue) -> AnyValue {
    let value = match value {
        SpanValue::Text(text) => Value::StringValue(text.clone()),
        SpanValue::Boolean(boolean) => Value::BoolValue(*boolean),
        SpanValue::Integer(integer) => Value::IntValue(*integer),
        SpanValue::Number(number) => Value::DoubleValue(*number),
        SpanValue::List(items) => Value::ArrayValue(ArrayValue { values: items.iter().map(any_value).collect() }),
    };
    AnyValue { value: Some(value) }
}
