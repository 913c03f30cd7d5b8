//! Checks that the entries of `limits` can mean what they say.

use tollgate_api::FieldError;
use tollgate_limit_spec::{check_meaning, check_replaces, check_without_ledger, document_from_limit, doubts};
use tollgate_limiter::{Limit, Limits};
use tollgate_yaml::{Node, Value};

/// Recognizes limits that are written in the shape of tiers, and the reverse.
pub(super) fn check_sections(tree: &Node) -> Result<(), FieldError> {
    let example = "`limits: [{name: api, by: [user], rate: 100, per: 1m}]`";
    let value = |key: &str| tree.get(key).map(|node| &node.value);
    match (value("rate_limits"), value("limits")) {
        (Some(Value::List(entries)), _) if !entries.is_empty() => Err(FieldError::new(
            "rate_limits",
            format!("must be a map of tiers; a list of limits belongs in `limits`, such as {example}"),
        )),
        (_, Some(Value::Map(entries))) if !entries.is_empty() => {
            Err(FieldError::new("limits", format!("must be a list whose entries have a `name`, such as {example}")))
        }
        _ => Ok(()),
    }
}

/// Checks `replaces` in the `listed` limits against `all` limits and tiers of the same configuration.
pub(super) fn check_replacements(listed: &[Limit], all: &[Limit]) -> Result<(), FieldError> {
    if listed.iter().all(|limit| limit.replaces.is_empty()) {
        return Ok(());
    }
    let mut limits = Limits::default();
    all.iter().for_each(|limit| limits.put(limit.clone()));
    with_paths(listed).try_for_each(|(path, limit)| check_replaces(limit, &limits).map_err(|error| error.within(path)))
}

/// Checks the limits of a cluster without job groups.
pub(super) fn check_without_jobs(listed: &[Limit]) -> Result<(), FieldError> {
    with_paths(listed).try_for_each(|(path, limit)| {
        check_without_ledger(&document_from_limit(limit)).map_err(|error| error.within(path))
    })
}

/// Returns the first certain mistake of each limit that has one.
pub(super) fn mistakes(listed: &[Limit]) -> impl Iterator<Item = FieldError> {
    with_paths(listed).filter_map(|(path, limit)| Some(check_meaning(limit, None).err()?.within(path)))
}

/// Returns everything that is probably or certainly a mistake.
pub(super) fn warnings(listed: &[Limit]) -> impl Iterator<Item = FieldError> {
    with_paths(listed)
        .flat_map(|(path, limit)| doubts(limit).into_iter().map(move |doubt| FieldError::from(doubt).within(&path)))
}

fn with_paths(listed: &[Limit]) -> impl Iterator<Item = (String, &Limit)> {
    listed.iter().enumerate().map(|(index, limit)| (format!("limits[{index}]"), limit))
}
