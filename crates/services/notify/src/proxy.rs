//! Selects the outbound proxy of an HTTP receiver, from its setting or from the conventional environment variables.

use std::net::IpAddr;

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::Url;
use tollgate_api::Secret;

/// The value of a `proxy` setting that overrides the environment with a direct connection.
pub(super) const DIRECT: &str = "none";

/// Returns the proxy for `url`, with its credentials.
///
/// # Errors
/// Returns the name of the variable that applies, if its value is not an HTTP proxy.
pub(super) fn select(url: &str, setting: Option<&Secret>) -> Result<Option<Url>, &'static str> {
    match (setting, Url::parse(url)) {
        (Some(setting), _) if setting.expose() != DIRECT => Ok(parse(setting.expose())),
        (None, Ok(url)) => from_variables(&url, |name| std::env::var(name).ok()),
        _ => Ok(None),
    }
}

/// Parses `[http[s]://][user:password@]host[:port]`.
pub(super) fn parse(text: &str) -> Option<Url> {
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("http://{text}")) }.ok()?;
    let is_bare = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    (is_bare && matches!(url.scheme(), "http" | "https")).then_some(url)
}

fn from_variables(url: &Url, variable: impl Fn(&str) -> Option<String>) -> Result<Option<Url>, &'static str> {
    let read = |name: &str| {
        [name, &name.to_lowercase()].into_iter().filter_map(&variable).find(|text| !text.trim().is_empty())
    };
    if is_exempt(url, &read("NO_PROXY").unwrap_or_default()) {
        return Ok(None);
    }
    let names = [if url.scheme() == "https" { "HTTPS_PROXY" } else { "HTTP_PROXY" }, "ALL_PROXY"];
    names.into_iter().find_map(|name| Some(parse(read(name)?.trim()).ok_or(name))).transpose()
}

/// True if the host is this machine, which a proxy cannot reach, or is listed in `no_proxy`.
fn is_exempt(url: &Url, no_proxy: &str) -> bool {
    let host = url.host_str().unwrap_or_default();
    let is_local =
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let entries = || no_proxy.split([',', ' ']);
    if is_local || entries().any(|entry| entry == "*") {
        return true;
    }

    // The matcher knows domains and networks, but not the forms `*.domain` and `host:port`.
    let port = format!(":{}", url.port_or_known_default().unwrap_or_default());
    let hosts: Vec<_> =
        entries().map(|entry| entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['*', '[', ']'])).collect();
    let matcher = Matcher::builder().all("http://proxy").no(hosts.join(",")).build_lossy();
    format!("http://{host}").parse().is_ok_and(|uri| matcher.intercept(&uri).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_select_the_proxy_by_scheme_and_host() {
        for (url, variables, expected) in [
            ("https://a.test", "HTTP_PROXY=h;HTTPS_PROXY=https://s:1;ALL_PROXY=a", "https://s:1/"),
            ("http://a.test", "HTTP_PROXY=;http_proxy=me:pw@h:1", "http://me:pw@h:1/"),
            ("http://a.test", "HTTPS_PROXY=s", "direct"),
            ("http://a.test", "ALL_PROXY=socks5://a", "ALL_PROXY"),
            ("http://[::1]", "ALL_PROXY=a", "direct"),
            ("http://localhost:1", "ALL_PROXY=a", "direct"),
            ("http://b.a.test", "ALL_PROXY=a;no_proxy=x, a.test", "direct"),
            ("http://ba.test", "ALL_PROXY=a;NO_PROXY=a.test", "http://a/"),
            ("http://b.a.test", "ALL_PROXY=a;NO_PROXY=*.a.test", "direct"),
            ("http://a.test:1", "ALL_PROXY=a;NO_PROXY=a.test:1", "direct"),
            ("http://a.test:2", "ALL_PROXY=a;NO_PROXY=a.test:1", "http://a/"),
            ("http://192.0.2.1", "ALL_PROXY=a;NO_PROXY=192.0.2.0/24", "direct"),
            ("http://192.0.2.1", "ALL_PROXY=a;NO_PROXY=*", "direct"),
        ] {
            let variable = |name: &str| {
                variables.split(';').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).map(str::to_owned)
            };
            let proxy = from_variables(&Url::parse(url).expect("a URL"), variable);
            let proxy = proxy.map_or_else(str::to_owned, |proxy| proxy.map_or("direct".to_owned(), String::from));
            assert_eq!(proxy, expected, "{url} with {variables}");
        }
    }
}
