//! Parses and matches the key under which a service declares a limit, such as `POST /login`.

use std::cmp::Reverse;

use tollgate_api::FieldError;
use tollgate_limiter::Pattern;

use crate::endpoint::{UNMATCHED, endpoint_of};

/// The methods of HTTP and WebDAV. Any other word before a route is taken for a typing error.
const METHODS: &str = "GET HEAD POST PUT PATCH DELETE OPTIONS CONNECT TRACE QUERY PURGE \
    PROPFIND PROPPATCH MKCOL COPY MOVE LOCK UNLOCK REPORT SEARCH";

/// The requests that a limit applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestSelector {
    /// `None` selects every method.
    pub(crate) method: Option<&'static str>,
    route: Route,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Route {
    /// The segments of one route. `None` is a parameter with any name.
    Exact(Vec<Option<String>>),
    /// The endpoints that match a pattern with `*`.
    Pattern(Pattern),
    /// Every route.
    Any,
}

/// The parts of a request that select its limits.
#[derive(Clone, Copy)]
pub(crate) struct Destination<'a> {
    /// The method in upper case.
    pub(crate) method: &'a str,
    pub(crate) endpoint: &'a str,
    pub(crate) path: &'a str,
}

/// Orders selectors by route and then by method. The most specific one is the greatest.
pub(crate) type Specificity = (Reverse<usize>, usize, u8);

impl RequestSelector {
    /// Parses a method, a route or endpoint, both, or `*`.
    pub(crate) fn parse(text: &str) -> Result<Self, FieldError> {
        let invalid = || {
            let problem = format!("must be a method, a route, both (`POST /login`) or `*`, not {text:?}");
            FieldError::new("requests", problem)
        };
        let known = |word: &str| METHODS.split(' ').find(|method| *method == word);
        let (method, route) = match text.split_whitespace().collect::<Vec<_>>()[..] {
            [word] if known(word).is_some() => (known(word), "*"),
            [route] | ["*", route] => (None, route),
            [method, route] => (Some(known(&method.to_ascii_uppercase()).ok_or_else(invalid)?), route),
            _ => return Err(invalid()),
        };
        let is_path = route.starts_with('/');
        if route.contains(['?', '#']) || (!is_path && (route.contains([',', '|']) || route.contains(":/"))) {
            return Err(invalid());
        }
        Ok(Self { method, route: Route::parse(route) })
    }

    /// Returns `None` unless it selects the request. `GET` selects `HEAD`, because the same handler serves both.
    pub(crate) fn specificity(&self, request: Destination<'_>) -> Option<Specificity> {
        let method = match self.method {
            None => 0,
            Some("GET") if request.method == "HEAD" => 1,
            Some(method) if method == request.method => 2,
            Some(_) => return None,
        };

        // A layer outside a router sees no routes, so the path stands in for them.
        let is_match = self.route.matches(request.endpoint, |segment| segment.starts_with('_'))
            || (request.endpoint == UNMATCHED && self.route.matches(&endpoint_of(request.path), |_| true));
        is_match.then(|| match &self.route {
            Route::Exact(segments) => (Reverse(0), segments.iter().flatten().count(), method),
            Route::Pattern(pattern) => (Reverse(1), pattern.as_str().len(), method),
            Route::Any => (Reverse(2), 0, method),
        })
    }

    /// A text that is the same in every version, because bucket keys depend on it.
    pub(crate) fn canonical(&self) -> String {
        let route = match &self.route {
            Route::Exact(segments) => {
                segments.iter().map(|segment| segment.as_deref().unwrap_or("{}")).collect::<Vec<_>>().join("/")
            }
            Route::Pattern(pattern) => pattern.as_str().to_owned(),
            Route::Any => "*".to_owned(),
        };
        format!("{} {route}", self.method.unwrap_or("*"))
    }
}

impl Route {
    fn parse(text: &str) -> Self {
        let text = text.trim_start_matches('/').replace("{*", "{");
        if text == "*" {
            return Self::Any;
        }

        // Normalization replaces each character with one other, except for `}`, so the two texts line up.
        let (endpoint, written) = (endpoint_of(&text), text.replace('}', ""));
        if written.contains('*') {
            let restored = written.chars().zip(endpoint.chars()).map(|(was, is)| if was == '*' { was } else { is });
            return Self::Pattern(Pattern::new(restored.collect::<String>()));
        }
        let mut written = written.split('/');
        let literal = |segment: &str| {
            let is_parameter = written.next().is_some_and(|was| was.starts_with(['{', ':', '<']));
            (!is_parameter).then(|| segment.to_owned())
        };
        Self::Exact(endpoint.split('/').map(literal).collect())
    }

    fn matches(&self, endpoint: &str, is_parameter: fn(&str) -> bool) -> bool {
        match self {
            Self::Exact(segments) => {
                let mut found = endpoint.split('/');
                let fits = |expected: &Option<String>| {
                    found.next().is_some_and(|found| expected.as_deref().map_or(is_parameter(found), |it| it == found))
                };
                segments.iter().all(fits) && found.next().is_none()
            }
            Self::Pattern(pattern) => pattern.matches(endpoint),
            Self::Any => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_spellings_select_their_route() {
        for (text, method, endpoint, expected) in [
            ("POST /login", "POST", "login", true),
            (" post  login ", "POST", "login", true),
            ("POST /login", "GET", "login", false),
            ("/login", "PUT", "login/reset", false),
            ("GET /", "HEAD", "/", true),
            ("HEAD /", "GET", "/", false),
            ("/", "GET", "login", false),
            ("/users/{user}", "GET", "users/_id", true),
            ("* /users/:id", "GET", "users/_id", true),
            ("/users/{id}", "GET", "users/import", false),
            ("/files/{*path}", "GET", "files/_path", true),
            ("POST /users/{id}/*", "POST", "users/_id/a/b", true),
            ("POST *", "POST", "login", true),
            ("/users/{id}", "GET", UNMATCHED, true),
            ("/orders/{id}", "GET", UNMATCHED, false),
        ] {
            let selector = RequestSelector::parse(text).expect(text);
            let found = selector.specificity(Destination { method, endpoint, path: "/users/7" });
            assert_eq!(found.is_some(), expected, "{text}: {method} {endpoint}");
        }
    }

    #[test]
    fn malformed_selectors_are_rejected() {
        for text in ["", "PSOT /login", "/login POST", "GET,POST", "GET POST /a", "/a?b=1", "POST:/login"] {
            assert!(RequestSelector::parse(text).is_err(), "{text}");
        }
    }
}
