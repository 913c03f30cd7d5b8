//! Reconstructs a visitor's request from the request that a proxy sends about it.

use std::borrow::Cow;
use std::net::IpAddr;

use axum::http::StatusCode;
use percent_encoding::percent_decode;
use smallvec::SmallVec;
use tollgate_api::MAX_LABELS;
use tollgate_config::{LabelSource, RequestField};

use crate::forward_auth::label_values;
use crate::proxies::{FORWARDED_FOR, TrustedProxies};

/// The path of the route. Envoy appends the visitor's path and query to it.
pub(crate) const ROUTE: &str = "/v1/forward_auth";

/// A part of the request has conflicting values. The visitor may have forged either, so neither can be used.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Ambiguous;

/// A value that may be sent several times.
#[derive(Clone, Copy, Default)]
enum Sent<'a> {
    #[default]
    Missing,
    Value(&'a [u8]),
    Conflicting,
}

impl<'a> Sent<'a> {
    fn add(&mut self, value: &'a [u8]) {
        match self {
            Self::Missing => *self = Self::Value(value),
            Self::Value(first) if *first == value => {}
            Self::Value(_) | Self::Conflicting => *self = Self::Conflicting,
        }
    }

    fn get(self) -> Result<Option<&'a [u8]>, Ambiguous> {
        match self {
            Self::Missing => Ok(None),
            Self::Value(value) => Ok(Some(value)),
            Self::Conflicting => Err(Ambiguous),
        }
    }
}

/// The relevant parts of a proxy's request. Its labels are only as reliable as the peer, which the service authorizes.
pub(crate) struct Subrequest<'a> {
    pub(super) peer: IpAddr,
    pub(super) own_method: &'a [u8],
    /// The proxy's API token.
    pub(super) token: Option<&'a [u8]>,
    proxies: &'a TrustedProxies,
    has_browser_headers: bool,
    /// The route's own query. `None` if the request line and `Host` are the visitor's.
    options: Option<&'a [u8]>,
    method: Sent<'a>,
    uri: Sent<'a>,
    own_host: &'a [u8],
    forwarded_host: Option<&'a [u8]>,
    forwarded_for: SmallVec<&'a [u8], 1>,
    real_ip: Option<&'a [u8]>,
    sources: &'a [(String, LabelSource)],
    /// The header or cookie of each source.
    fields: [Sent<'a>; MAX_LABELS],
}

impl<'a> Subrequest<'a> {
    pub(super) fn new(sources: &'a [(String, LabelSource)], proxies: &'a TrustedProxies, peer: IpAddr) -> Self {
        Self {
            peer,
            own_method: b"",
            token: None,
            proxies,
            has_browser_headers: false,
            options: None,
            method: Sent::Missing,
            uri: Sent::Missing,
            own_host: b"",
            forwarded_host: None,
            forwarded_for: SmallVec::new(),
            real_ip: None,
            sources,
            fields: [Sent::Missing; MAX_LABELS],
        }
    }

    /// Records the method, and a target that begins with [`ROUTE`].
    pub(crate) fn set_request_line(&mut self, method: &'a [u8], target: &'a [u8]) {
        self.own_method = method;
        match target.get(ROUTE.len()..).unwrap_or_default() {
            uri @ [b'/', ..] => (self.method, self.uri) = (Sent::Value(method), Sent::Value(uri)),
            rest => self.options = Some(split_at_first(rest, b'?').1),
        }
    }

    /// Records a header. Repeated headers must be added in their original order.
    pub(crate) fn add_header(&mut self, name: &[u8], value: &'a [u8]) {
        let value = value.trim_ascii();
        if value.is_empty() {
            return;
        }

        if matches!(name, [b'x' | b'X', b'-', ..]) {
            self.add_forwarding_header(name, value);
        } else if is_named(name, "host") {
            self.own_host = value;
        } else if is_named(name, "tollgate-token") {
            self.token = Some(without_scheme(value));
        } else if is_named(name, "origin") || is_named(name, "sec-fetch-site") {
            self.has_browser_headers = true;
        }

        for ((_, source), sent) in self.sources.iter().zip(&mut self.fields) {
            match source {
                LabelSource::Header(field) if name.eq_ignore_ascii_case(field.name.as_bytes()) => {
                    sent.add(if is_named(name, "authorization") { without_scheme(value) } else { value });
                }
                // Browsers can send several cookies of one name, with the most specific first (RFC 6265, 5.4).
                LabelSource::Cookie(field) if is_named(name, "cookie") && matches!(sent, Sent::Missing) => {
                    *sent = cookie(value, &field.name).map_or(Sent::Missing, Sent::Value);
                }
                _ => {}
            }
        }
    }

    fn add_forwarding_header(&mut self, name: &[u8], value: &'a [u8]) {
        let is_uri = || {
            is_named(name, "x-forwarded-uri") || is_named(name, "x-original-uri") || is_named(name, "x-original-url")
        };
        if is_named(name, FORWARDED_FOR) {
            self.forwarded_for.push(value);
        } else if is_named(name, "x-forwarded-method") || is_named(name, "x-original-method") {
            self.method.add(value);
        } else if is_named(name, "x-forwarded-host") {
            self.forwarded_host = Some(value);
        } else if is_named(name, "x-real-ip") {
            self.real_ip = Some(value);
        } else if is_uri() {
            let (host, uri) = split_url(value);
            self.forwarded_host = self.forwarded_host.or(host);
            self.uri.add(uri);
        }
    }

    /// Returns whether a browser sent this request directly. A web page cannot add a token or forwarding headers.
    pub(super) fn is_from_page(&self) -> bool {
        let has_uri_header = self.options.is_some() && !matches!(self.uri, Sent::Missing);
        let is_forwarded = has_uri_header || !self.forwarded_for.is_empty() || self.real_ip.is_some();
        self.has_browser_headers && !is_forwarded && self.token.is_none() && !self.proxies.trust(self.peer)
    }

    /// Returns whether the peer's address alone makes it a proxy. That trust does not extend to a loopback address in
    /// `X-Forwarded-For`, which is a visitor on the proxy's machine.
    pub(super) fn has_trusted_address(&self) -> bool {
        self.peer.to_canonical().is_loopback() || self.proxies.trust(self.peer)
    }

    /// Returns the status of a denial, or `None` if the route's query is invalid.
    pub(super) fn deny_status(&self) -> Option<StatusCode> {
        match self.options.unwrap_or_default() {
            b"" | b"deny_status=429" => Some(StatusCode::TOO_MANY_REQUESTS),
            b"deny_status=403" => Some(StatusCode::FORBIDDEN),
            // Caddy copies the visitor's query, unless the configured URI has one.
            query => {
                let is_copy = matches!(self.uri, Sent::Value(uri) if split_at_first(uri, b'?').1 == query);
                is_copy.then_some(StatusCode::TOO_MANY_REQUESTS)
            }
        }
    }

    /// Returns the value of the source at `index`, or `None` if the request lacks it.
    pub(super) fn label_value(&self, index: usize) -> Result<Option<Cow<'a, str>>, Ambiguous> {
        let (name, source) = &self.sources[index];
        let value = match source {
            LabelSource::Ip if name == "ip" => Some(label_values::address(self.visitor_address()).into()),
            // Only `ip` can be grouped in a limit's `by`.
            LabelSource::Ip => {
                Some(label_values::visitor(&label_values::address(self.visitor_address())).into_owned().into())
            }
            LabelSource::Method => Some(label_values::method(self.method.get()?.unwrap_or(self.own_method))),
            LabelSource::Host => {
                Some(label_values::host(self.options.and(self.forwarded_host).unwrap_or(self.own_host)))
            }
            LabelSource::Path => Some(label_values::path(self.path_and_query()?.0).ok_or(Ambiguous)?),
            LabelSource::Value(value) => Some(value.into()),
            LabelSource::Header(field) => self.fields[index].get()?.map(|value| field_value(field, value.into())),
            LabelSource::Cookie(field) => {
                self.fields[index].get()?.map(|value| field_value(field, percent_decode(value).into()))
            }
            LabelSource::Query(field) => {
                parameter(self.path_and_query()?.1, &field.name)?.map(|value| field_value(field, value))
            }
        };
        Ok(value)
    }

    /// Returns the path as a servlet container reads it, or `None` if it has no parameters.
    pub(super) fn path_without_parameters(&self) -> Result<Option<String>, Ambiguous> {
        let Some(path) = tollgate_url_path::without_parameters(self.path_and_query()?.0) else { return Ok(None) };
        Ok(Some(label_values::path(&path).ok_or(Ambiguous)?.into_owned()))
    }

    pub(super) fn visitor_address(&self) -> IpAddr {
        let lines = if self.forwarded_for.is_empty() { self.real_ip.as_slice() } else { &self.forwarded_for[..] };
        self.proxies.client_behind(self.peer, lines)
    }

    fn path_and_query(&self) -> Result<(&'a [u8], &'a [u8]), Ambiguous> {
        let (uri, _fragment) = split_at_first(self.uri.get()?.unwrap_or(b"/"), b'#');
        Ok(split_at_first(uri, b'?'))
    }
}

/// Compares a header name with a lowercase constant. Proxies send it in lowercase or with capitalized words, and
/// comparing a known length without an early exit is fast for both.
#[inline(always)]
fn is_named(name: &[u8], lowercase: &'static str) -> bool {
    let difference = |bits, (byte, other): (&u8, &u8)| bits | (byte.to_ascii_lowercase() ^ other);
    name.len() == lowercase.len() && name.iter().zip(lowercase.as_bytes()).fold(0, difference) == 0
}

fn field_value<'a>(field: &RequestField, value: Cow<'a, [u8]>) -> Cow<'a, str> {
    match value {
        _ if field.is_hashed => label_values::hashed(&value).into(),
        Cow::Borrowed(value) => label_values::text(value),
        Cow::Owned(value) => label_values::text(&value).into_owned().into(),
    }
}

/// Splits at a separator. Without one, the second part is empty.
pub(crate) fn split_at_first(bytes: &[u8], separator: u8) -> (&[u8], &[u8]) {
    bytes.iter().position(|byte| *byte == separator).map_or((bytes, &[]), |at| (&bytes[..at], &bytes[at + 1..]))
}

/// Returns the authority of a URL, if it is absolute, and the rest.
fn split_url(url: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let scheme_bytes = url.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    let Some(rest) = url[scheme_bytes..].strip_prefix(b"://") else { return (None, url) };
    let (authority, uri) = rest.split_at(rest.iter().take_while(|byte| !b"/?#".contains(byte)).count());
    (Some(authority), uri)
}

/// Removes a scheme such as `Bearer`, whose case and spacing can vary for one credential.
fn without_scheme(value: &[u8]) -> &[u8] {
    memchr::memchr2(b' ', b'\t', value).map_or(value, |at| value[at..].trim_ascii())
}

fn cookie<'a>(header: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut pairs = header.split(|byte| *byte == b';').map(|pair| split_at_first(pair, b'='));
    let (_, value) =
        pairs.find(|(key, value)| key.trim_ascii() == name.as_bytes() && !value.trim_ascii().is_empty())?;
    match value.trim_ascii() {
        [b'"', quoted @ .., b'"'] => Some(quoted),
        value => Some(value),
    }
}

fn parameter<'a>(query: &'a [u8], name: &str) -> Result<Option<Cow<'a, [u8]>>, Ambiguous> {
    let pairs = query.split(|byte| *byte == b'&').map(|pair| split_at_first(pair, b'='));
    let named = pairs.filter(|(key, value)| !value.is_empty() && percent_decode(key).eq(name.bytes()));
    let mut values = named.map(|(_, value)| form_decoded(value));
    let Some(first) = values.next() else { return Ok(None) };
    if values.all(|value| value == first) { Ok(Some(first)) } else { Err(Ambiguous) }
}

fn form_decoded(value: &[u8]) -> Cow<'_, [u8]> {
    if !value.contains(&b'+') {
        return percent_decode(value).into();
    }
    let spaced: Vec<u8> = value.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    Cow::Owned(percent_decode(&spaced).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `request` is the target after the route, and then the headers, separated by `|`.
    fn check(source: &str, request: &str) -> Result<Option<String>, Ambiguous> {
        let sources = [(String::new(), source.parse().unwrap())];
        let proxies = TrustedProxies::new(vec!["10.0.0.0/8".parse().unwrap()]);
        let request = format!("{ROUTE}{request}");
        let mut lines = request.split('|').map(str::as_bytes);
        let mut subrequest = Subrequest::new(&sources, &proxies, [10, 0, 0, 1].into());
        subrequest.set_request_line(b"GET", lines.next().unwrap());
        lines.map(|line| split_at_first(line, b':')).for_each(|(name, value)| subrequest.add_header(name, value));
        Ok(subrequest.label_value(0)?.map(Cow::into_owned))
    }

    #[test]
    fn labels_come_from_the_conventions_of_each_proxy() {
        for (source, request, expected) in [
            ("path", "", Some("/")),
            ("path", "/a//b?c", Some("/a/b")),
            ("path", "|X-Original-URI: /a#b?c", Some("/a")),
            ("path", "|X-Forwarded-Uri: /a?b|X-Original-URL: https://shop/a?b", Some("/a")),
            ("method", "|x-original-method: post", Some("POST")),
            ("host", "|Host: tollgate|X-Forwarded-Host: shop", Some("shop")),
            ("host", "|Host: tollgate|X-Original-URL: https://shop:8443/a", Some("shop")),
            ("host", "/|Host: shop|X-Forwarded-Host: forged", Some("shop")),
            ("ip", "|X-Real-IP: 192.0.2.1", Some("192.0.2.1")),
            ("ip", "|X-Forwarded-For: 192.0.2.2|X-Forwarded-For: 10.0.0.2|X-Real-IP: 192.0.2.1", Some("192.0.2.2")),
            ("header:X-User", "|x-user: Zoë ", Some("Zoë")),
            ("header:X-User", "|x-user: ", None),
            ("header:Authorization", "|Authorization: bEARER  abc", Some("ba7816bf8f01cfea414140de5dae2223")),
            ("plain:cookie:id", "|Cookie: sid=1|Cookie: a; id=\"%32\"; id=3", Some("2")),
            ("query:q", "/?qq=1&%71=a+b&q=a%20b", Some("a b")),
            ("query:q", "?q=1|X-Forwarded-Uri: /", None),
        ] {
            assert_eq!(check(source, request), Ok(expected.map(str::to_owned)), "{request}");
        }
    }

    #[test]
    fn only_listed_hops_are_skipped_whatever_the_address_of_the_proxy() {
        let proxies = TrustedProxies::new(vec!["10.0.0.0/8".parse().unwrap()]);
        for (peer, is_trusted) in [("127.0.0.1", true), ("::ffff:127.0.0.1", true), ("::1", true), ("192.0.2.1", false)]
        {
            for (chain, expected) in [
                ("203.0.113.9, 198.51.100.7", "198.51.100.7"),
                ("203.0.113.9, 198.51.100.7, 10.0.0.2", "198.51.100.7"),
                ("203.0.113.9, 127.0.0.1", "127.0.0.1"),
                ("203.0.113.9, 192.0.2.1", "192.0.2.1"),
            ] {
                let mut subrequest = Subrequest::new(&[], &proxies, peer.parse().unwrap());
                subrequest.add_header(b"X-Forwarded-For", chain.as_bytes());
                assert_eq!(subrequest.has_trusted_address(), is_trusted, "{peer}");
                assert_eq!(subrequest.visitor_address().to_string(), expected, "{peer} says {chain}");
            }
        }
    }

    #[test]
    fn conflicting_values_are_ambiguous() {
        for (source, request) in [
            ("path", "|X-Forwarded-Uri: /a|X-Original-URI: /b"),
            ("path", "/a|X-Forwarded-Uri: /b"),
            ("method", "|X-Forwarded-Method: PUT|X-Original-Method: GET"),
            ("header:X-User", "|X-User: a|X-User: b"),
            ("query:q", "/?q=a&q=b"),
            ("path", "/files/..%2Fa"),
            ("path", "/a%2f%2e%2e/files"),
            ("path", "/a%2Fb/../files"),
        ] {
            assert_eq!(check(source, request), Err(Ambiguous), "{request}");
        }
    }
}
