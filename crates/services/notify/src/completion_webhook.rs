//! Sends the completion webhooks of batch jobs.
//!
//! Requests follow Standard Webhooks 1.0. `webhook-id` is the same on every attempt. For each secret,
//! `webhook-signature` contains `v1,` and the base64 HMAC-SHA256 of `<id>.<timestamp>.<body>`.
//!
//! Clients supply the URLs, so only public addresses are allowed by default. A host is resolved once, and the
//! connection uses the checked addresses. Redirects are not followed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use jiff::Timestamp;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, Url};
use sha2::Sha256;

use crate::http::retry_after;

/// Timeout of a delivery attempt.
const ATTEMPT: Duration = Duration::from_secs(20);

/// Prefix of a serialized secret.
const SECRET_PREFIX: &str = "whsec_";

/// Sends completion webhooks.
#[derive(Clone, Debug)]
pub struct BatchNotifier {
    client: Client,
    allows_private: bool,
}

/// A completion webhook request.
#[derive(Clone, Copy, Debug)]
pub struct WebhookRequest<'a> {
    /// The destination URL.
    pub url: &'a str,
    /// The webhook ID, the same on every attempt.
    pub id: &'a str,
    /// Time of this attempt, in Unix seconds.
    pub timestamp: i64,
    /// The JSON payload.
    pub body: &'a str,
    /// The signing secrets: one, or two during rotation.
    pub secrets: &'a [WebhookSecret],
}

/// A secret that signs completion webhooks.
#[derive(Clone, Eq, PartialEq)]
pub struct WebhookSecret(Vec<u8>);

/// Outcome of an attempt.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum WebhookOutcome {
    /// The receiver returned a 2xx status.
    Delivered,
    /// The receiver returned 410, which stops retries.
    Gone,
    /// A retryable failure, with a human-readable reason.
    Failed(String),
    /// A retryable failure with a `Retry-After` delay, of at most a day.
    RetryAfter(String, Duration),
}

impl WebhookSecret {
    /// Creates a secret from raw bytes.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(bytes.into())
    }

    /// Parses `whsec_` followed by 24 to 64 bytes in base64. Returns `None` for any other input.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = STANDARD.decode(text.strip_prefix(SECRET_PREFIX)?).ok()?;
        (24..=64).contains(&bytes.len()).then_some(Self(bytes))
    }

    /// Parses one or two whitespace-separated secrets. During rotation, both sign each request.
    pub fn parse_all(text: &str) -> Option<Vec<Self>> {
        let secrets: Vec<Self> = text.split_whitespace().map(Self::parse).collect::<Option<_>>()?;
        (1..=2).contains(&secrets.len()).then_some(secrets)
    }

    /// Returns the secret in its `whsec_` form.
    pub fn expose(&self) -> String {
        format!("{SECRET_PREFIX}{}", STANDARD.encode(&self.0))
    }

    fn signature(&self, webhook: &WebhookRequest<'_>) -> String {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC accepts keys of any length");
        mac.update(format!("{}.{}.{}", webhook.id, webhook.timestamp, webhook.body).as_bytes());
        format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
    }
}

impl std::fmt::Debug for WebhookSecret {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("WebhookSecret(…)")
    }
}

impl BatchNotifier {
    /// Creates a notifier. It posts only to public addresses unless `allows_private` is set.
    ///
    /// # Errors
    /// Fails if the system has no trusted CA certificates.
    pub fn new(allows_private: bool) -> Result<Self, std::io::Error> {
        let client = Client::builder()
            .redirect(Policy::none())
            .no_proxy()
            .timeout(ATTEMPT)
            .pool_max_idle_per_host(0)
            .dns_resolver(Arc::new(CheckedResolver { allows_private }))
            .user_agent(concat!("tollgate/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(std::io::Error::other)?;
        Ok(Self { client, allows_private })
    }

    /// Validates a webhook URL without resolving its host.
    ///
    /// # Errors
    /// Returns a description of the problem for the client.
    pub fn check(&self, url: &str) -> Result<(), String> {
        let url = Url::parse(url).map_err(|error| format!("is not a valid URL: {error}"))?;
        if !matches!(url.scheme(), "http" | "https") || !url.username().is_empty() || url.password().is_some() {
            return Err("must begin with https:// or http:// and contain no credentials".to_owned());
        }
        // IP literals bypass the resolver, so check them here.
        let address = url.host_str().and_then(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().ok());
        if address.is_some_and(|address| !self.allows_private && !is_public(address)) {
            return Err(PRIVATE.to_owned());
        }
        Ok(())
    }

    /// Makes one delivery attempt.
    pub async fn post(&self, webhook: &WebhookRequest<'_>) -> WebhookOutcome {
        if let Err(reason) = self.check(webhook.url) {
            return WebhookOutcome::Failed(format!("the address {reason}"));
        }
        let signatures: Vec<String> = webhook.secrets.iter().map(|secret| secret.signature(webhook)).collect();
        let request = self
            .client
            .post(webhook.url)
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", webhook.id)
            .header("webhook-timestamp", webhook.timestamp.to_string())
            .header("webhook-signature", signatures.join(" "))
            .body(webhook.body.to_owned());
        match request.send().await {
            Ok(response) => outcome_of(&response, Timestamp::from_second(webhook.timestamp).unwrap_or_default()),
            Err(error) if error.is_timeout() => {
                WebhookOutcome::Failed(format!("the receiver did not respond within {} s", ATTEMPT.as_secs()))
            }
            // The URL may have a secret in it.
            Err(error) => WebhookOutcome::Failed(cause(&error.without_url())),
        }
    }
}

fn outcome_of(response: &Response, now: Timestamp) -> WebhookOutcome {
    let status = response.status().as_u16();
    let reason = format!("the receiver returned status {status}");
    match (status, retry_after(response.headers(), now)) {
        (200..=299, _) => WebhookOutcome::Delivered,
        (410, _) => WebhookOutcome::Gone,
        (_, Some(delay)) => WebhookOutcome::RetryAfter(reason, delay),
        (_, None) => WebhookOutcome::Failed(reason),
    }
}

fn cause(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.last().map_or_else(String::new, ToString::to_string)
}

const PRIVATE: &str = "is private: set `webhooks: {allow_private: true}` in the configuration to allow it";

/// A DNS resolver that filters out private addresses unless they are allowed.
struct CheckedResolver {
    allows_private: bool,
}

impl Resolve for CheckedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let allows_private = self.allows_private;
        Box::pin(async move {
            let found: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let allowed: Vec<SocketAddr> =
                found.into_iter().filter(|address| allows_private || is_public(address.ip())).collect();
            if allowed.is_empty() {
                return Err(format!("the address {PRIVATE}").into());
            }
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}

/// True if the address is publicly routable.
fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => is_public_v4(address),
        IpAddr::V6(address) => is_public_v6(address),
    }
}

fn is_public_v4(address: Ipv4Addr) -> bool {
    let [first, second, third, _] = address.octets();
    let is_special = matches!(
        (first, second, third),
        // "This network", carrier-grade NAT, protocol assignments, benchmarking and reserved ranges.
        (0, ..) | (100, 64..=127, _) | (192, 0, 0) | (198, 18..=19, _) | (240.., ..)
    );
    !(is_special
        || address.is_private()
        || address.is_loopback()
        || address.is_link_local()
        || address.is_documentation()
        || address.is_multicast()
        || address.is_broadcast())
}

fn is_public_v6(address: Ipv6Addr) -> bool {
    let segments = address.segments();
    let embedded = |high: u16, low: u16| {
        let ([a, b], [c, d]) = (high.to_be_bytes(), low.to_be_bytes());
        is_public_v4(Ipv4Addr::new(a, b, c, d))
    };
    match segments {
        // IPv4 in IPv6: mapped, compatible, translated, and 6to4.
        [0, 0, 0, 0, 0, 0xffff | 0, high, low] => embedded(high, low),
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] => embedded(high, low),
        [0x2002, high, low, ..] => embedded(high, low),
        // Global unicast, except the documentation and Teredo ranges.
        [0x2001, 0xdb8 | 0, ..] => false,
        [first, ..] => (0x2000..0x4000).contains(&first),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_the_internet_are_public() {
        for (address, expected) in [
            ("93.184.216.34", true),
            ("8.8.8.8", true),
            ("127.0.0.1", false),
            ("10.1.2.3", false),
            ("172.16.0.1", false),
            ("192.168.1.1", false),
            ("169.254.169.254", false),
            ("100.64.0.1", false),
            ("0.0.0.0", false),
            ("224.0.0.1", false),
            ("255.255.255.255", false),
            ("2606:2800:220:1::1", true),
            ("::1", false),
            ("::", false),
            ("::ffff:127.0.0.1", false),
            ("::ffff:8.8.8.8", true),
            ("::127.0.0.1", false),
            ("64:ff9b::a00:1", false),
            ("2002:7f00:1::", false),
            ("fe80::1", false),
            ("fc00::1", false),
            ("ff02::1", false),
            ("2001:db8::1", false),
        ] {
            assert_eq!(is_public(address.parse().expect("an address")), expected, "{address}");
        }
    }

    #[test]
    fn addresses_that_point_inwards_are_refused() {
        let notifier = BatchNotifier::new(false).expect("a client can be made");
        for (url, is_allowed) in [
            ("https://example.com/hook?a=b", true),
            ("http://93.184.216.34:8080", true),
            ("ftp://example.com", false),
            ("https://user:secret@example.com", false),
            ("http://127.0.0.1/", false),
            ("http://[::1]/", false),
            ("http://2130706433/", false),
            ("http://0x7f.1/", false),
            ("example.com", false),
        ] {
            assert_eq!(notifier.check(url).is_ok(), is_allowed, "{url}");
        }
        assert_eq!(BatchNotifier::new(true).expect("a client can be made").check("http://127.0.0.1/"), Ok(()));
    }

    #[tokio::test]
    async fn a_name_is_judged_by_where_it_leads() {
        let notifier = BatchNotifier::new(false).expect("a client can be made");
        let webhook =
            WebhookRequest { url: "http://localhost:9/hook", id: "1", timestamp: 0, body: "{}", secrets: &[] };
        assert_eq!(notifier.check(webhook.url), Ok(()));
        assert_eq!(notifier.post(&webhook).await, WebhookOutcome::Failed(format!("the address {PRIVATE}")));
    }

    /// The example of the specification of Standard Webhooks.
    #[test]
    fn signatures_are_those_of_standard_webhooks() {
        let secret = WebhookSecret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").expect("it is one");
        let webhook = WebhookRequest {
            url: "https://example.com",
            id: "msg_p5jXN8AQM9LWM0D4loKWxJek",
            timestamp: 1_614_265_330,
            body: r#"{"test": 2432232314}"#,
            secrets: &[],
        };
        assert_eq!(secret.signature(&webhook), "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        assert_eq!(WebhookSecret::parse(&secret.expose()), Some(secret));
        assert_eq!(WebhookSecret::parse("whsec_c2hvcnQ="), None);
    }

    #[test]
    fn two_secrets_sign_while_one_replaces_the_other() {
        let secret = |first| WebhookSecret::new([first; 24]);
        let text = |count: u8| (0..count).map(|first| secret(first).expose()).collect::<Vec<_>>().join(" ");
        for (count, expected) in
            [(0, None), (1, Some(vec![secret(0)])), (2, Some(vec![secret(0), secret(1)])), (3, None)]
        {
            assert_eq!(WebhookSecret::parse_all(&text(count)), expected, "{count}");
        }
        assert_eq!(WebhookSecret::parse_all(&format!("{} short", text(1))), None);
    }
}
