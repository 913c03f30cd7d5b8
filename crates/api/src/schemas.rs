//! The OpenAPI schemas that cannot be derived.

use utoipa::openapi::schema::{
    AdditionalProperties, ArrayBuilder, Object, ObjectBuilder, OneOfBuilder, SchemaFormat, SchemaType, Type,
};
use utoipa::openapi::{Ref, RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::unit_costs::MAX_UNITS;
use crate::{LabelPatterns, MAX_LABEL_VALUE_BYTES, MAX_LABELS, Period, Share};

const LABEL_NAME_PATTERN: &str = "^[A-Za-z0-9_.-]{1,64}$";
const LABEL_VALUE_PATTERN: &str = r"^[^\u0000-\u001f\u007f-\u009f]*$";

/// The schema of a request's labels. A derived schema could not express the rules for names and values.
pub(crate) fn labels() -> Object {
    // Without a title, client generators name this type after the first request that has labels.
    let value = string_schema(LABEL_VALUE_PATTERN)
        .title(Some("LabelValue"))
        .schema_type(SchemaType::from_iter([Type::String, Type::Integer, Type::Boolean]))
        .max_length(Some(MAX_LABEL_VALUE_BYTES))
        .build();
    ObjectBuilder::new()
        .description(Some(
            "Up to 16 labels, which select the limits and buckets. Values are at most 256 bytes of \
            UTF-8. Integers and booleans are converted to strings.",
        ))
        .max_properties(Some(MAX_LABELS))
        .property_names(Some(Schema::from(string_schema(LABEL_NAME_PATTERN).build())))
        .additional_properties(Some(AdditionalProperties::RefOr(RefOr::T(Schema::from(value)))))
        .build()
}

/// The schema of costs. A derived schema could not express the rule for unit names.
pub(crate) fn costs() -> Object {
    let figure = ObjectBuilder::new()
        .schema_type(Type::Integer)
        .format(Some(SchemaFormat::Custom("uint64".to_owned())))
        .minimum(Some(0))
        .build();
    ObjectBuilder::new()
        .description(Some("Amounts by unit, such as `{\"tokens\": 1200, \"requests\": 1}`."))
        .max_properties(Some(MAX_UNITS + 1))
        .property_names(Some(Schema::from(string_schema(LABEL_NAME_PATTERN).build())))
        .additional_properties(Some(AdditionalProperties::RefOr(RefOr::T(Schema::from(figure)))))
        .build()
}

/// The schema of a limit's `except`.
pub(crate) fn exceptions() -> OneOfBuilder {
    // OpenAPI Generator's Java code for a plain map in a `oneOf` does not compile. One listed field makes the map a class.
    let patterns = Ref::from_schema_name(LabelPatterns::name());
    let conditions = ObjectBuilder::new()
        .title(Some("LabelConditions"))
        .property("endpoint", patterns.clone())
        .additional_properties(Some(AdditionalProperties::RefOr(patterns.into())))
        .build();
    OneOfBuilder::new()
        .description(Some(
            "Requests that are exempt from the limit, written like `match`: all labels of the map must match. With a \
            list of maps, a request that matches any of them is exempt.",
        ))
        .item(conditions.clone())
        .item(ArrayBuilder::new().items(conditions).max_items(Some(16)))
}

fn string_schema(pattern: &str) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String).pattern(Some(pattern))
}

impl PartialSchema for LabelPatterns {
    fn schema() -> RefOr<Schema> {
        let text = ObjectBuilder::new().schema_type(Type::String).build();
        OneOfBuilder::new()
            .description(Some("A pattern, or a list of alternative patterns. `*` matches any characters."))
            .item(text.clone())
            .item(ArrayBuilder::new().items(text).min_items(Some(1)))
            .into()
    }
}

impl ToSchema for LabelPatterns {}

impl PartialSchema for Period {
    fn schema() -> RefOr<Schema> {
        let text = ObjectBuilder::new().schema_type(Type::String).pattern(Some("^[0-9]+(ms|s|m|h|d|w|mo)$"));
        let seconds = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(0));
        OneOfBuilder::new()
            .item(text.examples(["1s", "500ms", "1d"]))
            .item(seconds.description(Some("A whole number of seconds.")))
            .into()
    }
}

impl ToSchema for Period {}

impl PartialSchema for Share {
    fn schema() -> RefOr<Schema> {
        ObjectBuilder::new().schema_type(Type::Number).minimum(Some(0.001)).maximum(Some(1.0)).examples([0.1]).into()
    }
}

impl ToSchema for Share {}
