//! Parses multi-host URLs, such as `redis+cluster://user:password@host1:6379,host2:6379`.

use redis::{Client, IntoConnectionInfo, RedisResult, TlsCertificates};

/// The components of a multi-host URL.
#[derive(Clone, Debug)]
pub(crate) struct Hosts {
    scheme: &'static str,
    /// Credentials with a trailing `@`, or an empty string.
    credentials: String,
    /// Addresses, as `host:port`.
    pub(crate) hosts: Vec<String>,
    /// The path segments.
    pub(crate) path: Vec<String>,
}

impl Hosts {
    /// Parses a URL whose scheme ends with `+` and `kind`. Returns `None` for other schemes.
    pub(crate) fn parse(url: &str, kind: &str, port: u16) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let scheme = match scheme.strip_suffix(kind)? {
            "redis+" => "redis://",
            "rediss+" => "rediss://",
            _ => return None,
        };
        let (credentials, rest) = match rest.rsplit_once('@') {
            Some((credentials, rest)) => (format!("{credentials}@"), rest),
            None => (String::new(), rest),
        };

        let mut parts = rest.split('/').map(str::to_owned);
        let with_port = |host: &str| {
            let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            if has_port { host.to_owned() } else { format!("{host}:{port}") }
        };
        let hosts = parts.next().unwrap_or_default().split(',').map(with_port).collect();
        Some(Self { scheme, credentials, hosts, path: parts.collect() })
    }

    /// Returns a host's URL without credentials.
    pub(crate) fn anonymous_url(&self, host: &str) -> String {
        format!("{}{host}", self.scheme)
    }

    pub(crate) fn url(&self, host: &str) -> String {
        format!("{}{}{host}", self.scheme, self.credentials)
    }
}

/// Creates a client for `url`. The certificates apply only to TLS URLs.
pub(crate) fn client(url: &str, certificates: Option<&TlsCertificates>) -> RedisResult<Client> {
    match certificates {
        Some(certificates) if url.starts_with("rediss://") => {
            Client::build_with_tls(url.into_connection_info()?, certificates.clone())
        }
        _ => Client::open(url),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_several_hosts() {
        let parsed = |url: &str| {
            let hosts = Hosts::parse(url, "cluster", 6379)?;
            let urls: Vec<String> = hosts.hosts.iter().map(|host| hosts.url(host)).collect();
            Some(format!("{} {}", urls.join(" "), hosts.path.join("/")))
        };
        for (url, expected) in [
            ("redis://a", None),
            ("redis+sentinel://a", None),
            ("http+cluster://a", None),
            ("redis+cluster://a", Some("redis://a:6379 ")),
            (
                "rediss+cluster://me:se@cret@a:1,[::1]:2,b/0",
                Some("rediss://me:se@cret@a:1 rediss://me:se@cret@[::1]:2 rediss://me:se@cret@b:6379 0"),
            ),
        ] {
            assert_eq!(parsed(url).as_deref(), expected, "{url}");
        }
    }
}
