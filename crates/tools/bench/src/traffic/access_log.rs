//! Reads visitors from an access log in the Common or Combined Log Format, the default of Apache and nginx.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::visitors::Visitors;

const EXAMPLE: &str = r#"192.0.2.1 - - [17/May/2015:10:05:03 +0000] "GET / HTTP/1.1" 200 512"#;

/// The option that selects the visitors.
#[derive(Args)]
pub(crate) struct AccessLog {
    /// Take the visitors from this log in the Common or Combined Log Format, instead of generating them.
    #[arg(long = "access-log", value_name = "PATH")]
    pub(crate) path: Option<PathBuf>,
}

impl AccessLog {
    /// Returns the visitors of the log, or the generated ones. They are leaked, because workloads are `Copy`.
    pub(crate) fn visitors(&self) -> Result<&'static Visitors> {
        let Some(path) = &self.path else { return Ok(Visitors::generated()) };
        let visitors = read(path).with_context(|| format!("failed to read the access log {}", path.display()))?;
        Ok(Box::leak(Box::new(visitors)))
    }
}

fn read(path: &Path) -> Result<Visitors> {
    parse(BufReader::new(File::open(path)?))
}

fn parse(mut log: impl BufRead) -> Result<Visitors> {
    let start = log.fill_buf()?;
    ensure!(!start.starts_with(b"\x1f\x8b"), "the file is compressed; unpack it with gunzip");
    ensure!(!start.iter().take(4).any(|byte| *byte == 0), "the file is UTF-16 or binary; convert it to UTF-8");

    let (mut numbers, mut requests) = (BTreeMap::new(), Vec::new());
    for (line, number) in log.split(b'\n').zip(1..) {
        // Only the client matters, so other fields may have any encoding.
        let line = String::from_utf8_lossy(&line?).replace('\u{feff}', "");
        for entry in line.split('\r').map(str::trim).filter(|entry| !entry.is_empty() && !entry.starts_with('#')) {
            let client = client(entry).with_context(|| {
                let found: String = entry.chars().take(80).collect();
                format!("line {number} is not a log entry\nfound: {found:?}\nexpected: {EXAMPLE:?}")
            })?;
            let next = numbers.len() as u32;
            requests.push(*numbers.entry(client).or_insert(next));
        }
    }
    Visitors::new(requests).context("the file has no requests")
}

/// The client's address or host name, without a port. `None` if the entry has another format.
fn client(entry: &str) -> Option<String> {
    let fields: Vec<&str> = entry.split_once('[')?.0.split_whitespace().collect();
    let field = match fields[..] {
        // Apache's `vhost_combined` starts with the server's name and port.
        [server, client, _, _] if server.contains(':') && address(server.trim_end_matches(',')).is_none() => client,
        // A proxy may log all of `X-Forwarded-For`, which starts with the client.
        [client, _, _, ..] if address(client.trim_end_matches(',')).is_some() => client.trim_end_matches(','),
        [client, _, _] => client,
        _ => return None,
    };
    let is_host_name = field.starts_with(char::is_alphanumeric)
        && field.chars().all(|character| character.is_alphanumeric() || ".-_".contains(character));
    address(field).map(|address| address.to_string()).or_else(|| is_host_name.then(|| field.to_lowercase()))
}

fn address(field: &str) -> Option<IpAddr> {
    field.parse().ok().or_else(|| Some(field.parse::<SocketAddr>().ok()?.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `@` stands for the rest of an entry.
    fn users(log: &str) -> Result<Vec<u64>> {
        let visitors = parse(log.replace('@', r#"[17/May/2015:10:05:03 +0000] "GET / HTTP/1.1" 200 5"#).as_bytes())?;
        Ok((0..4).map(|index| visitors.user(index)).collect())
    }

    #[test]
    fn visitors_are_numbered_by_their_first_request() {
        for log in [
            "192.0.2.9 - - @\n192.0.2.1 - - @\n192.0.2.9 - ann lee @\n",
            "\u{feff}a.example - - @\r\n\r\n# rotated\r\nb.example - - @\r\nA.example - - @",
            "2001:db8::1 - - @\r::1 - - @\r2001:DB8:0::1 - - @\r",
            "shop:443 192.0.2.9 - - @\nshop:443 192.0.2.1 - - @\nshop:80 192.0.2.9 - - @\n",
            "192.0.2.9, 10.0.0.1 - - @\n192.0.2.1, 10.0.0.1 - - @\n192.0.2.9:5012 - - @\n",
        ] {
            assert_eq!(users(log).unwrap(), [0, 1, 0, 2], "{log}");
        }
    }

    #[test]
    fn an_error_names_the_cause() {
        for (log, cause) in [
            ("\n\n", "no requests"),
            ("192.0.2.9 - - @\n{\"ip\": \"192.0.2.9\"}\n", "line 2 is not a log entry"),
            ("- - - @", "line 1"),
            ("May 17 10:05:03 web nginx: 192.0.2.9 - - @", "line 1"),
            ("a\0b\0", "UTF-16"),
        ] {
            assert!(users(log).unwrap_err().to_string().contains(cause), "{log}");
        }
        assert!(parse(&b"\x1f\x8b\x08"[..]).is_err_and(|error| error.to_string().contains("gunzip")));
    }
}
