//! Extractors for path and query parameters.

use std::collections::BTreeMap;

use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use percent_encoding::percent_decode_str;

use crate::respond::{ProblemResponse, bad_field, bad_request};

/// A route's single path parameter.
pub(crate) struct Name(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Name {
    type Rejection = ProblemResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ProblemResponse> {
        let name = Path::<String>::from_request_parts(parts, state).await;
        name.map(|Path(name)| Self(name)).map_err(|error| bad_request(format!("invalid path: {}", error.body_text())))
    }
}

/// The query parameters. Duplicates are rejected.
pub(crate) struct Parameters(pub BTreeMap<String, String>);

impl Parameters {
    fn new(pairs: Vec<(String, String)>) -> Result<Self, ProblemResponse> {
        let mut parameters = BTreeMap::new();
        for (name, value) in pairs {
            if parameters.contains_key(&name) {
                return Err(bad_field(&name, "is given twice"));
            }
            parameters.insert(name, value);
        }
        Ok(Self(parameters))
    }

    /// Removes the parameters such as `label.user=42`, and returns their labels.
    pub(crate) fn take_labels(&mut self) -> BTreeMap<String, String> {
        const START: &str = "label.";
        let labels = self.0.extract_if(.., |name, _| name.starts_with(START));
        labels.map(|(name, value)| (name[START.len()..].to_owned(), value)).collect()
    }

    /// Returns the values of the named parameters. Fails if the query has any other.
    pub(crate) fn only<const N: usize>(mut self, names: [&str; N]) -> Result<[Option<String>; N], ProblemResponse> {
        let values = names.map(|name| self.0.remove(name));
        match self.0.first_key_value() {
            None => Ok(values),
            Some((other, _)) if N == 0 => {
                Err(bad_field(other, "is not allowed: this request takes no query parameters"))
            }
            Some((other, _)) => {
                let known = names.map(|name| format!("`{name}`")).join(" and ");
                Err(bad_field(other, format!("is not a parameter of this route, which accepts {known}")))
            }
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Parameters {
    type Rejection = ProblemResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ProblemResponse> {
        // Lossy decoding would map different label values to the same string.
        let mut encoded = parts.uri.query().unwrap_or_default().split('&');
        if let Some(pair) = encoded.find(|pair| percent_decode_str(pair).decode_utf8().is_err()) {
            let name = pair.split_once('=').map_or(pair, |(name, _)| name);
            return Err(bad_request(format!("invalid query: {name:?} is not UTF-8")));
        }

        let pairs = Query::<Vec<(String, String)>>::from_request_parts(parts, state).await;
        let Query(pairs) = pairs.map_err(|error| bad_request(format!("invalid query: {}", error.body_text())))?;
        Self::new(pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_known_and_given_once() {
        let none = || [None, None];
        for (query, expected) in [
            (&[][..], Ok(none())),
            (&[("b", "1")], Ok([None, Some("1".to_owned())])),
            (&[("b", "1"), ("a", "")], Ok([Some(String::new()), Some("1".to_owned())])),
            (&[("a", "1"), ("a", "1")], Err("is given twice")),
            (&[("a", "1"), ("c", "1")], Err("is not a parameter of this route, which accepts `a` and `b`")),
        ] {
            let pairs = query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let found = Parameters::new(pairs).and_then(|parameters| parameters.only(["a", "b"]));
            let found = found.map_err(|ProblemResponse(problem)| problem.detail);
            assert_eq!(found, expected.map_err(str::to_owned), "{query:?}");
        }
    }
}
