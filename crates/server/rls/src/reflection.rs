//! Describes the service for gRPC reflection. A test with grpcurl keeps this consistent with the messages.

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    FileDescriptorSet, MessageOptions, MethodDescriptorProto, OneofDescriptorProto, ServiceDescriptorProto,
};
use tonic_reflection::server::Builder;

use crate::descriptors::TimeUnit;

const SERVICE: &str = "envoy.service.ratelimit.v3";
const COMMON: &str = "envoy.extensions.common.ratelimit.v3";
const CORE: &str = "envoy.config.core.v3";
const TYPES: &str = "envoy.type.v3";
const GOOGLE: &str = "google.protobuf";

/// Returns a builder for either version of the reflection service.
pub(crate) fn builder() -> Builder<'static> {
    let duration = message("Duration", vec![scalar(1, "seconds", Type::Int64), scalar(2, "nanos", Type::Int32)]);
    let duration = file(GOOGLE, "duration", &[], vec![duration]);
    let wrappers = file(GOOGLE, "wrappers", &[], vec![message("UInt64Value", vec![scalar(1, "value", Type::Uint64)])]);
    let base = file(CORE, "base", &[], vec![key_and_value("HeaderValue")]);
    let unit = FileDescriptorProto {
        enum_type: vec![units("RateLimitUnit")],
        ..file(TYPES, "ratelimit_unit", &[], Vec::new())
    };
    let common = file(COMMON, "ratelimit", &[&unit, &wrappers], vec![descriptor()]);
    let structs = struct_file();
    let mut rls = file(SERVICE, "rls", &[&base, &common, &duration, &structs], vec![request(), response()]);

    let method = MethodDescriptorProto {
        name: Some("ShouldRateLimit".to_owned()),
        input_type: Some(format!(".{SERVICE}.RateLimitRequest")),
        output_type: Some(format!(".{SERVICE}.RateLimitResponse")),
        ..Default::default()
    };
    rls.service.push(ServiceDescriptorProto {
        name: Some("RateLimitService".to_owned()),
        method: vec![method],
        options: None,
    });
    Builder::configure()
        .register_file_descriptor_set(FileDescriptorSet {
            file: vec![duration, wrappers, structs, base, unit, common, rls],
        })
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

fn request() -> DescriptorProto {
    let descriptors = repeated(embedded(2, "descriptors", COMMON, "RateLimitDescriptor"));
    message(
        "RateLimitRequest",
        vec![scalar(1, "domain", Type::String), descriptors, scalar(3, "hits_addend", Type::Uint32)],
    )
}

fn descriptor() -> DescriptorProto {
    let limit = vec![scalar(1, "requests_per_unit", Type::Uint32), enumerated(2, "unit", TYPES, "RateLimitUnit")];
    let fields = vec![
        repeated(embedded(1, "entries", COMMON, "RateLimitDescriptor.Entry")),
        embedded(2, "limit", COMMON, "RateLimitDescriptor.RateLimitOverride"),
        embedded(3, "hits_addend", GOOGLE, "UInt64Value"),
        scalar(4, "is_negative_hits", Type::Bool),
    ];
    let nested_type = vec![key_and_value("Entry"), message("RateLimitOverride", limit)];
    DescriptorProto { nested_type, ..message("RateLimitDescriptor", fields) }
}

fn response() -> DescriptorProto {
    let limit = vec![
        scalar(1, "requests_per_unit", Type::Uint32),
        enumerated(2, "unit", SERVICE, "RateLimitResponse.RateLimit.Unit"),
        scalar(3, "name", Type::String),
    ];
    let status = vec![
        enumerated(1, "code", SERVICE, "RateLimitResponse.Code"),
        embedded(2, "current_limit", SERVICE, "RateLimitResponse.RateLimit"),
        scalar(3, "limit_remaining", Type::Uint32),
        embedded(4, "duration_until_reset", GOOGLE, "Duration"),
    ];
    let fields = vec![
        enumerated(1, "overall_code", SERVICE, "RateLimitResponse.Code"),
        repeated(embedded(2, "statuses", SERVICE, "RateLimitResponse.DescriptorStatus")),
        repeated(embedded(3, "response_headers_to_add", CORE, "HeaderValue")),
        embedded(6, "dynamic_metadata", GOOGLE, "Struct"),
    ];
    let limit = DescriptorProto { enum_type: vec![units("Unit")], ..message("RateLimit", limit) };
    DescriptorProto {
        nested_type: vec![limit, message("DescriptorStatus", status)],
        enum_type: vec![enumeration("Code", &["UNKNOWN", "OK", "OVER_LIMIT"])],
        ..message("RateLimitResponse", fields)
    }
}

fn struct_file() -> FileDescriptorProto {
    let mut entry = message("FieldsEntry", vec![scalar(1, "key", Type::String), embedded(2, "value", GOOGLE, "Value")]);
    entry.options = Some(MessageOptions { map_entry: Some(true), ..Default::default() });
    let mut object = message("Struct", vec![repeated(embedded(1, "fields", GOOGLE, "Struct.FieldsEntry"))]);
    object.nested_type.push(entry);

    let kinds = [
        enumerated(1, "null_value", GOOGLE, "NullValue"),
        scalar(2, "number_value", Type::Double),
        scalar(3, "string_value", Type::String),
        scalar(4, "bool_value", Type::Bool),
        embedded(5, "struct_value", GOOGLE, "Struct"),
        embedded(6, "list_value", GOOGLE, "ListValue"),
    ];
    let mut value = message("Value", kinds.map(|kind| FieldDescriptorProto { oneof_index: Some(0), ..kind }).into());
    value.oneof_decl.push(OneofDescriptorProto { name: Some("kind".to_owned()), options: None });

    let list = message("ListValue", vec![repeated(embedded(1, "values", GOOGLE, "Value"))]);
    let enum_type = vec![enumeration("NullValue", &["NULL_VALUE"])];
    FileDescriptorProto { enum_type, ..file(GOOGLE, "struct", &[], vec![object, value, list]) }
}

fn file(
    package: &str,
    stem: &str,
    imports: &[&FileDescriptorProto],
    messages: Vec<DescriptorProto>,
) -> FileDescriptorProto {
    FileDescriptorProto {
        name: Some(format!("{}/{stem}.proto", package.replace('.', "/"))),
        package: Some(package.to_owned()),
        dependency: imports.iter().map(|file| file.name().to_owned()).collect(),
        message_type: messages,
        syntax: Some("proto3".to_owned()),
        ..Default::default()
    }
}

fn message(name: &str, fields: Vec<FieldDescriptorProto>) -> DescriptorProto {
    DescriptorProto { name: Some(name.to_owned()), field: fields, ..Default::default() }
}

fn key_and_value(name: &str) -> DescriptorProto {
    message(name, vec![scalar(1, "key", Type::String), scalar(2, "value", Type::String)])
}

fn units(name: &str) -> EnumDescriptorProto {
    enumeration(name, &[&["UNKNOWN"][..], &TimeUnit::ALL.map(TimeUnit::name)].concat())
}

/// Numbers the values from 0.
fn enumeration(name: &str, values: &[&str]) -> EnumDescriptorProto {
    let values = values.iter().zip(0..).map(|(name, number)| EnumValueDescriptorProto {
        name: Some((*name).to_owned()),
        number: Some(number),
        options: None,
    });
    EnumDescriptorProto { name: Some(name.to_owned()), value: values.collect(), ..Default::default() }
}

fn scalar(number: i32, name: &str, kind: Type) -> FieldDescriptorProto {
    let words = name.split('_').map(str::to_owned);
    FieldDescriptorProto {
        name: Some(name.to_owned()),
        json_name: words.reduce(|start, word| start + word[..1].to_uppercase().as_str() + &word[1..]),
        number: Some(number),
        label: Some(Label::Optional.into()),
        r#type: Some(kind.into()),
        ..Default::default()
    }
}

fn embedded(number: i32, name: &str, package: &str, type_name: &str) -> FieldDescriptorProto {
    FieldDescriptorProto { type_name: Some(format!(".{package}.{type_name}")), ..scalar(number, name, Type::Message) }
}

fn enumerated(number: i32, name: &str, package: &str, type_name: &str) -> FieldDescriptorProto {
    FieldDescriptorProto { r#type: Some(Type::Enum.into()), ..embedded(number, name, package, type_name) }
}

fn repeated(field: FieldDescriptorProto) -> FieldDescriptorProto {
    FieldDescriptorProto { label: Some(Label::Repeated.into()), ..field }
}
