//! Maps the field names of nginx, Caddy, Traefik and Envoy logs to a request.

use std::collections::BTreeMap;

use super::log_line::{LineProblem, LogLine, excerpt, parse_request, present};
use super::{log_address, log_time};

// Each list is in order of precedence. Dots separate the names of nested fields.
pub(super) const ADDRESS: &[&str] = &[
    "remote_addr",
    "request.client_ip",
    "request.remote_ip",
    "request.remote_addr",
    "ClientHost",
    "ClientAddr",
    "downstream_remote_address",
    "client_ip",
    "remote_ip",
    "http_x_forwarded_for",
    "x_forwarded_for",
];
pub(super) const TIME: &[&str] =
    &["msec", "time_iso8601", "time_local", "ts", "StartUTC", "start_time", "time", "timestamp", "@timestamp"];
const METHOD: &[&str] = &["request_method", "request.method", "RequestMethod", "method"];
const TARGET: &[&str] = &["request_uri", "uri", "request.uri", "RequestPath", "path"];
const USER: &[&str] = &["remote_user", "user_id", "ClientUsername"];
const HOST: &[&str] = &["http_host", "host", "request.host", "RequestHost", "authority"];
const STATUS: &[&str] = &["status", "DownstreamStatus", "response_code"];
const REFERER: &[&str] = &["http_referer", "request.headers.Referer", "request_Referer", "referer"];
const AGENT: &[&str] = &["http_user_agent", "request.headers.User-Agent", "request_User-Agent", "user_agent"];

/// Values by name, with backslashes escaped as in the combined format.
#[derive(Debug, Default)]
pub(super) struct Fields(pub(super) BTreeMap<String, String>);

impl Fields {
    /// The request that the fields describe.
    ///
    /// # Errors
    /// The first field that is missing or cannot be read.
    pub(super) fn line(&self) -> Result<LogLine<'_>, LineProblem> {
        let (address, time) = (self.required(ADDRESS)?, self.required(TIME)?);
        let (method, target) = match self.first(&["request"]).and_then(parse_request) {
            Some(request) => request,
            None => (self.required(METHOD)?, self.required(TARGET)?),
        };
        Ok(LogLine {
            address: log_address::ip(address).ok_or_else(|| LineProblem::BadAddress(excerpt(address)))?,
            user: self.first(USER),
            at: log_time::parse_any(time).ok_or_else(|| LineProblem::BadTime(excerpt(time)))?,
            host: self.first(HOST),
            method,
            target,
            status: self.first(STATUS),
            referer: self.first(REFERER),
            agent: self.first(AGENT),
        })
    }

    fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| present(self.0.get(*name)?))
    }

    fn required(&self, names: &'static [&str]) -> Result<&str, LineProblem> {
        self.first(names).ok_or(LineProblem::NoField(names))
    }
}
