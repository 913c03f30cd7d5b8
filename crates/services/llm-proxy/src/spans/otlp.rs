//! Encodes spans as an OTLP `ExportTraceServiceRequest`. The field numbers are those of `opentelemetry-proto` v1.

use std::collections::BTreeMap;

use protobuf::{CodedOutputStream, ProtobufResult};
use tollgate_llm::SpanValue;

const SPAN_KIND_CLIENT: i32 = 3;
const STATUS_CODE_ERROR: i32 = 2;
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

type Encoded = ProtobufResult<Vec<u8>>;

pub(super) fn export_request(service_name: &str, spans: &[Span]) -> Encoded {
    let resource = message(|out| {
        out.write_bytes(1, &key_value("service.name", &service_name.into())?)?;
        out.write_bytes(1, &key_value("service.version", &VERSION.into())?)
    })?;
    let scope = message(|out| {
        out.write_string(1, "tollgate")?;
        out.write_string(2, VERSION)
    })?;
    let scope_spans = message(|out| {
        out.write_bytes(1, &scope)?;
        spans.iter().try_for_each(|each| out.write_bytes(2, &span(each)?))
    })?;
    let resource_spans = message(|out| {
        out.write_bytes(1, &resource)?;
        out.write_bytes(2, &scope_spans)
    })?;
    message(|out| out.write_bytes(1, &resource_spans))
}

fn span(span: &Span) -> Encoded {
    message(|out| {
        out.write_bytes(1, &span.ids.trace.to_be_bytes())?;
        out.write_bytes(2, &span.ids.span.to_be_bytes())?;
        if let Some(parent) = span.ids.parent {
            out.write_bytes(4, &parent.to_be_bytes())?;
        }
        out.write_string(5, &span.name)?;
        out.write_enum(6, SPAN_KIND_CLIENT)?;
        out.write_fixed64(7, span.start_ns)?;
        out.write_fixed64(8, span.end_ns)?;
        span.attributes.iter().try_for_each(|(key, value)| out.write_bytes(9, &key_value(key, value)?))?;
        if span.is_error {
            out.write_bytes(15, &message(|status| status.write_enum(3, STATUS_CODE_ERROR))?)?;
        }
        Ok(())
    })
}

fn key_value(key: &str, value: &SpanValue) -> Encoded {
    message(|out| {
        out.write_string(1, key)?;
        out.write_bytes(2, &any_value(value)?)
    })
}

fn any_value(value: &SpanValue) -> Encoded {
    message(|out| match value {
        SpanValue::Text(text) => out.write_string(1, text),
        SpanValue::Boolean(boolean) => out.write_bool(2, *boolean),
        SpanValue::Integer(integer) => out.write_int64(3, *integer),
        SpanValue::Number(number) => out.write_double(4, *number),
        SpanValue::List(items) => {
            let array = message(|array| items.iter().try_for_each(|item| array.write_bytes(1, &any_value(item)?)))?;
            out.write_bytes(5, &array)
        }
    })
}

fn message(write: impl FnOnce(&mut CodedOutputStream<'_>) -> ProtobufResult<()>) -> Encoded {
    let mut bytes = Vec::new();
    {
        let mut out = CodedOutputStream::vec(&mut bytes);
        write(&mut out)?;
        out.flush()?;
    }
    Ok(bytes)
}
