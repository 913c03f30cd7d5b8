//! Reads and parses files in `deploy/`.

use std::path::PathBuf;

use serde_json::Value;

/// The job of the scrape configuration: what the dashboard's variable `job` is.
pub(crate) const JOB: &str = "tollgate";

/// A file or folder of `deploy/`.
pub(crate) fn deployed(path: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../deploy").join(path)
}

pub(crate) fn read(path: &str) -> String {
    let path = deployed(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

pub(crate) fn yaml(path: &str) -> Value {
    serde_saphyr::from_str(&read(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

pub(crate) fn json(path: &str) -> Value {
    serde_json::from_str(&read(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The text of a field that has to be there.
pub(crate) fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_else(|| panic!("there is no {field} in {value}"))
}

/// The elements of a field that has to be there.
pub(crate) fn list<'a>(value: &'a Value, field: &str) -> &'a Vec<Value> {
    value[field].as_array().unwrap_or_else(|| panic!("there is no list of {field} in {value}"))
}

/// The texts of a list that has to be there.
pub(crate) fn texts<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    list(value, field).iter().map(|element| element.as_str().unwrap_or_else(|| panic!("{element} is no text")))
}
