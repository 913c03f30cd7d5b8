//! Discovers the primary through Redis Sentinel.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use redis::{AsyncConnectionConfig, Client, ErrorKind, RedisResult, TlsCertificates};

use crate::hosts::{Hosts, client};

/// Connect and response timeout of a sentinel.
const DEADLINE: Duration = Duration::from_millis(500);

/// Default sentinel port.
const PORT: u16 = 26379;

/// The sentinels of one primary.
#[derive(Clone, Debug)]
pub(crate) struct Sentinels {
    /// An anonymous and an authenticated client for each sentinel.
    sentinels: Vec<[Client; 2]>,
    /// Name of the primary, as the sentinels know it.
    name: String,
    /// The parsed URL, which holds the primary's credentials.
    hosts: Hosts,
    certificates: Option<TlsCertificates>,
}

impl Sentinels {
    /// Parses a URL such as `redis+sentinel://user:password@host1:26379,host2/name/0`. Other schemes return `None`.
    pub(crate) fn parse(url: &str, certificates: Option<&TlsCertificates>) -> Option<RedisResult<Self>> {
        let hosts = Hosts::parse(url, "sentinel", PORT)?;
        let name = hosts.path.first().cloned().unwrap_or_default();
        if name.is_empty() {
            let problem = "sentinel URL is missing the name of the primary; add /NAME after the last host";
            return Some(Err((ErrorKind::InvalidClientConfig, problem).into()));
        }

        let open = |host: &String| {
            Ok([client(&hosts.anonymous_url(host), certificates)?, client(&hosts.url(host), certificates)?])
        };
        let sentinels: RedisResult<Vec<[Client; 2]>> = hosts.hosts.iter().map(open).collect();
        Some(sentinels.map(|sentinels| Self { sentinels, name, hosts, certificates: certificates.cloned() }))
    }

    /// Returns the primary's address, according to the sentinel with the highest epoch.
    pub(crate) async fn address(&self) -> RedisResult<String> {
        let mut asked: FuturesUnordered<_> = self.sentinels.iter().map(|sentinel| self.ask(sentinel)).collect();
        let (mut known, mut error) = (Vec::new(), (ErrorKind::EmptySentinelList, "no sentinel is configured").into());

        // Any majority knows the latest failover, so do not wait for the remaining sentinels.
        while let Some(answer) = asked.next().await {
            match answer {
                Ok(answer) => known.push(answer),
                Err(failed) => error = failed,
            }
            if known.len() > self.sentinels.len() / 2 {
                break;
            }
        }
        known.into_iter().max().map(|(_, address)| address).ok_or(error)
    }

    /// Creates a client for the primary at `address`.
    pub(crate) fn server(&self, address: &str) -> RedisResult<Client> {
        let database = self.hosts.path.get(1).map(String::as_str).unwrap_or_default();
        client(&format!("{}/{database}", self.hosts.url(address)), self.certificates.as_ref())
    }

    /// Queries a sentinel for its failover epoch and the primary's address. Tries anonymously first, because most
    /// sentinels require no authentication.
    async fn ask(&self, [anonymous, user]: &[Client; 2]) -> RedisResult<(u64, String)> {
        match self.ask_as(anonymous).await {
            Err(error) if error.code() == Some("NOAUTH") => self.ask_as(user).await,
            answer => answer,
        }
    }

    async fn ask_as(&self, sentinel: &Client) -> RedisResult<(u64, String)> {
        let config =
            AsyncConnectionConfig::new().set_connection_timeout(Some(DEADLINE)).set_response_timeout(Some(DEADLINE));
        let mut connection = sentinel.get_multiplexed_async_connection_with_config(&config).await?;
        let mut question = redis::cmd("SENTINEL");
        let fields: std::collections::BTreeMap<String, String> =
            question.arg("MASTER").arg(&self.name).query_async(&mut connection).await?;
        let field = |name: &str| fields.get(name).map(String::as_str).unwrap_or_default();
        let host = field("ip");
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        Ok((field("config-epoch").parse().unwrap_or(0), format!("{host}:{}", field("port"))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_sentinels_and_a_primary() {
        let parsed = |url: &str| {
            let sentinels = Sentinels::parse(url, None)?;
            let text = |sentinels: Sentinels| {
                let addresses = sentinels.sentinels.iter().map(|[one, _]| one.get_connection_info().addr().to_string());
                let addresses: Vec<String> = addresses.collect();
                let server = sentinels.server("10.0.0.1:6379").expect("its URL is valid");
                let redis = server.get_connection_info().redis_settings().clone();
                format!("{} {} {} {:?}", addresses.join(" "), sentinels.name, redis.db(), redis.password())
            };
            Some(sentinels.map(text).map_err(|error| error.to_string()))
        };
        assert_eq!(parsed("redis://a"), None);
        assert_eq!(parsed("redis+sentinel://a/main"), Some(Ok("a:26379 main 0 None".to_owned())));
        let full = "redis+sentinel://me:secret@a:1,b:2,c/main/3";
        assert_eq!(parsed(full), Some(Ok("a:1 b:2 c:26379 main 3 Some(\"secret\")".to_owned())));
        assert!(matches!(parsed("redis+sentinel://a:1,b:2"), Some(Err(_))));
    }
}
