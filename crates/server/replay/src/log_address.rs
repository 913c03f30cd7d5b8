//! Finds the client in the fields before the timestamp: `[collector's prefix] [host:port] client[, proxies] identity
//! login`.

use std::net::{IpAddr, SocketAddr};

/// The client and virtual host of a request.
pub(super) struct Sender<'a> {
    pub(super) host: Option<&'a str>,
    pub(super) address: &'a str,
    pub(super) login: &'a str,
}

/// Parses the fields before the timestamp. Returns `None` if the client is ambiguous.
pub(super) fn sender(fields: &str) -> Option<Sender<'_>> {
    // The identity (RFC 1413) is nearly always `-`. Search from the left, because the client controls the login.
    let dashed = fields.match_indices(" - ").map(|(index, dash)| (&fields[..index], &fields[index + dash.len()..]));
    let mut places =
        dashed.chain(fields.rsplit_once(' ').and_then(|(rest, login)| Some((rest.rsplit_once(' ')?.0, login))));
    places.find_map(|(before, login)| {
        let mut words = before.rsplit(' ').peekable();
        let mut client = words.next()?;
        while let Some(earlier) = words.next_if(|word| word.ends_with(',')) {
            client = earlier;
        }

        // Two adjacent addresses are ambiguous: either could be a proxy.
        let previous = words.next();
        if previous.is_some_and(|word| word.parse::<IpAddr>().is_ok()) {
            return None;
        }
        let host = previous.and_then(without_port);

        // Accept a host name only if no other field could be the client.
        let is_alone = before.split(' ').count() == 1 + usize::from(host.is_some()) && !login.contains(' ');
        let address = ip(client).or(Some(client).filter(|name| is_alone && is_host_name(name)))?;
        Some(Sender { host, address, login })
    })
}

/// The first address of a list such as `X-Forwarded-For`, without its port.
pub(super) fn ip(text: &str) -> Option<&str> {
    let first = text.split(',').next()?.trim_matches([' ', '"']);
    let bare = if first.parse::<SocketAddr>().is_ok() { without_port(first)? } else { first };
    Some(bare.trim_matches(['[', ']'])).filter(|bare| bare.parse::<IpAddr>().is_ok())
}

fn without_port(text: &str) -> Option<&str> {
    tollgate_api::port_of_address(text).and(text.rsplit_once(':')).map(|(host, _)| host)
}

fn is_host_name(text: &str) -> bool {
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    is_name && text.starts_with(|first: char| first.is_ascii_alphanumeric())
}
