//! Validates limits that are proposed together, without saving them.

use std::collections::BTreeSet;

use tollgate_api::{FieldError, LimitDocument};
use tollgate_config::limit_from_document;
use tollgate_limiter::{Limit, LimitName, Limits, MAX_LIMITS};

use super::definitions::{Reading, resolve};

/// A change to several limits.
pub(super) struct Proposal {
    /// The new and edited limits, in the order of the request.
    pub(super) proposed: Vec<Limit>,
    /// All limits after the change.
    pub(super) limits: Limits,
}

impl Proposal {
    /// Checks each document as `PUT` does, but in any order. `place` returns the field that holds a document.
    pub(super) fn new(
        present: &Limits,
        documents: Vec<LimitDocument>,
        reading: Reading,
        place: fn(usize) -> String,
    ) -> Result<Self, FieldError> {
        if documents.len() > MAX_LIMITS {
            return Err(FieldError::new(place(MAX_LIMITS), format!("exceeds the maximum of {MAX_LIMITS} limits")));
        }

        // A limit may replace one that comes later.
        let mut limits = present.clone();
        documents.iter().flat_map(limit_from_document).for_each(|limit| limits.put(limit));

        let (mut proposed, mut names) = (Vec::new(), BTreeSet::new());
        for (index, document) in documents.into_iter().enumerate() {
            if !names.insert(document.name.clone()) {
                return Err(FieldError::new("name", format!("repeats `{}`", document.name)).within(place(index)));
            }

            // The document edits the present definition of its own limit.
            if let Ok(name) = LimitName::new(document.name.as_str()) {
                limits.remove(&name);
            }
            present.get(&document.name).into_iter().for_each(|(_, own)| limits.put(Limit::clone(own)));
            let limit = resolve(&limits, document, reading).map_err(|error| error.within(place(index)))?;
            limits.put(limit.clone());
            proposed.push(limit);
        }
        Ok(Self { proposed, limits })
    }
}
