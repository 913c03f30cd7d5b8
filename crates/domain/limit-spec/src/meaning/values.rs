//! Recognizes a pattern that is written in another syntax, such as a negation, a list or a regular expression.
//!
//! The values of a built-in label have a known form, so such a pattern is an error. Any text can be the value of another
//! label: `Doe, John` is a name, and `auth0|42` a user ID. There, only the plain forms of a mistake are errors.

use std::net::IpAddr;

use tollgate_limiter::{Network, flatten_parameters};

use super::Doubt;

const LABELS_OF_KNOWN_FORM: [&str; 6] = ["endpoint", "ip", "method", "host", "path", "tier"];

const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "CONNECT"];

/// Parts of a regular expression that hardly occur in other text.
const REGEX_PARTS: [&str; 10] = ["/^", "\\d", "\\w", "\\.", ".+", "(?", "(.*)", "[0-9", "[a-z", "[^"];

/// Returns the doubt about one pattern for a label. It quotes the pattern only if its label is built in.
pub(super) fn doubt(label: &str, pattern: &str) -> Option<Doubt> {
    let has_known_form = LABELS_OF_KNOWN_FORM.contains(&label);
    let flattened = if label == "endpoint" { flattened_route(pattern) } else { pattern.to_owned() };
    let text = flattened.trim();
    let hidden = || Doubt::error("is the hash of a hidden value: read the limit with an admin token");
    tollgate_text::is_hashed(text)
        .then(hidden)
        .or_else(|| negation(label, text, has_known_form))
        .or_else(|| method_and_path(label, pattern))
        .or_else(|| regular_expression(label, text, has_known_form))
        .or_else(|| list(label, text, has_known_form))
        .or_else(|| variable(label, text))
        .or_else(|| match label {
            "endpoint" => route(pattern, &flattened),
            "ip" => address(pattern),
            "method" => method(pattern),
            "status" if text.to_ascii_lowercase().ends_with("xx") => {
                Some(Doubt::warning("write `*` for digits, as in `5*`"))
            }
            "path" => path(pattern),
            "host" if text.contains('/') => Some(Doubt::error("must be only the host, such as `api.example.com`")),
            _ => malformed_network(text),
        })
        .or_else(|| plain_text(pattern))
}

/// Returns whether a pattern has only wildcards and the characters of an endpoint.
pub(super) fn is_endpoint(pattern: &str) -> bool {
    pattern.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._/-*".contains(&byte))
}

/// Returns a route without the syntax of its parameters. A Django expression also loses its anchors, its escapes of `.`
/// and `-`, and the `?` of an optional last slash.
fn flattened_route(route: &str) -> String {
    // Under `include`, the start of an expression is not the start of the route.
    let Some(expression) = route.strip_suffix('$').filter(|_| route.starts_with('^') || route.contains("(?P<")) else {
        return flatten_parameters(route);
    };
    let flattened = flatten_parameters(expression.strip_suffix("/?").unwrap_or(expression));
    flattened.trim_start_matches('^').replace("/^", "/").replace("\\.", ".").replace("\\-", "-")
}

/// Returns whether a text is one ID, name, address or wildcard pattern.
fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|character| character.is_alphanumeric() || "._-*@/".contains(character))
}

fn negation(label: &str, text: &str, has_known_form: bool) -> Option<Doubt> {
    let negated = ["!=", "!", "not ", "NOT ", "except "].into_iter().find_map(|start| text.strip_prefix(start))?.trim();
    let value = if has_known_form { negated } else { "…" };
    let problem = format!("a pattern cannot be negated: to exempt requests, write `except: {{{label}: {value}}}`");
    let is_plain = text.starts_with('!') && (is_word(negated) || Network::parse(negated).is_some());
    Some(Doubt { is_certain: has_known_form || is_plain, ..Doubt::warning(problem) })
}

fn method_and_path(label: &str, pattern: &str) -> Option<Doubt> {
    let (method, rest) = pattern.split_once([' ', ':']).filter(|_| ["endpoint", "path"].contains(&label))?;
    let method = METHODS.into_iter().find(|known| known.eq_ignore_ascii_case(method))?;
    Some(Doubt::error(format!(
        "the method is a label of its own: write `{{method: {method}, {label}: {:?}}}`",
        rest.trim()
    )))
}

fn regular_expression(label: &str, text: &str, has_known_form: bool) -> Option<Doubt> {
    let is_anchored =
        text.starts_with('^') || text.starts_with("~^") || text.starts_with("~ ") || text.starts_with("~*");
    let has_alternatives = text.split(['(', ')']).skip(1).step_by(2).any(|group| group.contains('|'));
    let has_parts = REGEX_PARTS.iter().any(|part| text.contains(part)) || has_alternatives || text.ends_with('$');

    // `v1.*` is an ordinary wildcard, and the path `/.*` matches the hidden files.
    let is_for_hidden_files = label == "path" && (text == "/.*" || text.ends_with("*/.*"));
    let has_repeated_dot = ["/.*", "-.*", "_.*", "@.*"].iter().any(|part| text.contains(part));
    let is_certain = is_anchored
        || text.starts_with(".*")
        || has_known_form && (has_parts || has_repeated_dot && !is_for_hidden_files);
    let problem = "is no regular expression: only `*` is special, and matches any characters, as in `/api/*`; \
        write alternatives as a list";
    (is_certain || has_parts || has_repeated_dot).then(|| Doubt { is_certain, ..Doubt::warning(problem) })
}

fn list(label: &str, text: &str, has_known_form: bool) -> Option<Doubt> {
    let bare = text.trim_matches(['[', ']', '{', '}']);
    let separator = [",", "|", ";", " or ", " OR ", " "].into_iter().find(|separator| bare.contains(separator))?;
    let parts: Vec<_> = bare.split(separator).map(|part| part.trim().trim_matches(['"', '\''])).collect();
    let all = |holds: fn(&str) -> bool| parts.iter().all(|part| holds(part));

    let is_certain = match separator {
        // A path can have these characters itself.
        _ if label == "path" => all(|part| part.starts_with(['/', '*'])).then_some(true)?,
        " " if label == "tier" => return None,
        _ if has_known_form => true,
        _ if all(|part| part.parse::<IpAddr>().is_ok() || Network::parse(part).is_some()) => true,
        _ if !all(is_word) => return None,
        "," if all(|part| part.starts_with(char::is_uppercase)) && text.contains(", ") => return None,
        "," => !all(|part| part.starts_with(char::is_uppercase) || part.contains('.') && part.parse::<f64>().is_ok()),
        "|" if text.contains(|character: char| character.is_ascii_digit()) => return None,
        "|" => label != "user" && all(|part| part.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')),
        " " => return None,
        _ => false,
    };
    let example = if has_known_form { parts.join(", ") } else { "first, second".to_owned() };
    let problem = format!("is one value: to match any of several, write a list, such as `{label}: [{example}]`");
    Some(Doubt { is_certain, ..Doubt::warning(problem) })
}

fn variable(label: &str, text: &str) -> Option<Doubt> {
    let name = text.trim_start_matches(['$', '{', '<']);
    if text.starts_with(['<', '>']) && text.trim_start_matches(['<', '>', '=', ' ']).parse::<u64>().is_ok() {
        return Some(Doubt::error("a pattern cannot compare numbers: list the values, or use `*`, as in `5*`"));
    }

    // A GUID in braces has hyphens, and a price has digits.
    let is_name =
        name.trim_end_matches(['}', '>']).chars().all(|letter| letter.is_alphabetic() || "_.".contains(letter));
    let problem = format!("a pattern has no variables: for a bucket for each value, write `by: [{label}]`");
    let is_certain = text.ends_with('}') || label == "ip";
    (name != text && is_name).then(|| Doubt { is_certain, ..Doubt::warning(problem) })
}

fn route(pattern: &str, flattened: &str) -> Option<Doubt> {
    let is_route = pattern.starts_with('/') || pattern != flattened || pattern.contains("/:");
    if flattened.contains("://") || flattened.contains(['?', '#']) {
        Some(Doubt::error("must be only the route, such as `/users/{id}`, without a host or a query"))
    } else if flattened.rsplit('/').next().is_some_and(|last| last.starts_with(':') && last.ends_with('*')) {
        Some(Doubt::error("a parameter cannot repeat: for all routes below a path, write `/api/*`"))
    } else if flattened.contains(['{', '}', '<', '>', '[', ']', '\\', ' ']) || !is_route && !is_endpoint(pattern) {
        Some(Doubt::error("must be a route such as `/users/{id}`, or an endpoint of A-Z a-z 0-9 . _ / - and *"))
    } else {
        None
    }
}

fn address(pattern: &str) -> Option<Doubt> {
    let is_wildcard = pattern.contains('*') && !pattern.contains('/');
    if is_wildcard || pattern.parse::<IpAddr>().is_ok() || Network::parse(pattern).is_some() {
        return None;
    }

    // A client without an address can be reported by a word, such as `unknown`.
    let is_numeric = |character: char| character.is_ascii_hexdigit() || ".:/-*x[]".contains(character);
    let is_certain = pattern.contains(['.', ':']) && pattern.chars().all(is_numeric);
    let problem = format!("{pattern:?} is not an address or a network, such as `192.0.2.7` or `192.0.2.0/24`");
    Some(Doubt { is_certain, ..Doubt::warning(problem) })
}

fn malformed_network(text: &str) -> Option<Doubt> {
    let (address, bits) = text.split_once('/')?;
    let is_malformed =
        address.parse::<IpAddr>().is_ok() && bits.parse::<u32>().is_ok() && Network::parse(text).is_none();
    is_malformed.then(|| Doubt::warning("is no network: IPv4 has at most 32 bits, and IPv6 128"))
}

fn method(pattern: &str) -> Option<Doubt> {
    let meant = METHODS.into_iter().find(|known| known.eq_ignore_ascii_case(pattern) && *known != pattern)?;
    Some(Doubt::warning(format!("values are case-sensitive, and methods are in capitals: did you mean `{meant}`?")))
}

fn path(pattern: &str) -> Option<Doubt> {
    if flatten_parameters(pattern) != pattern || pattern.contains("/:") {
        return Some(Doubt::warning("a path has values in place of parameters: write `*` for each, as in `/users/*`"));
    }
    let meant = pattern.trim_start_matches(['=', ' ', '/']);
    (!pattern.starts_with(['/', '*']))
        .then(|| Doubt::warning(format!("a path starts with a slash: did you mean `/{meant}`?")))
}

fn plain_text(pattern: &str) -> Option<Doubt> {
    let problem = match pattern.to_ascii_lowercase().as_str() {
        "all" | "any" => "matches only this word: for every value, write \"*\" or remove the label",
        "" | "null" => "does not match a request without the label: for those, exempt the value \"*\" with `except`",
        _ if pattern.trim() != pattern => "starts or ends with a space, which the value must have too",
        _ => return None,
    };
    Some(Doubt::warning(problem))
}
