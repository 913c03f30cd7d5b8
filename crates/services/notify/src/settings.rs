//! The `alerts.receivers` configuration section and its validation.

use jiff::civil::Time;
use jiff::tz::TimeZone;
use lettre::Address;
use reqwest::Url;
use serde::{Deserialize, Deserializer, de};
use tollgate_api::{FieldError, Secret, validate_url};

const HTTP: [&str; 2] = ["https://", "http://"];
const SMTP: [&str; 2] = ["smtps://", "smtp://"];
const PAGERDUTY_EVENTS: &str = "https://events.pagerduty.com";
/// A time of day, hours and minutes.
const TIME_OF_DAY: &str = "%H:%M";
/// Longest name of a time zone; the longest that exists has 32 letters.
const MAX_TIME_ZONE_BYTES: usize = 64;

/// Destinations for alert notifications. Any value that authorizes sending is treated as a secret.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of receivers")]
pub struct Receivers {
    /// Posts alerts to a Slack channel. Disabled if omitted.
    pub slack: Option<Slack>,
    /// Creates and resolves PagerDuty incidents. Disabled if omitted.
    pub pagerduty: Option<PagerDuty>,
    /// Sends alerts and an optional daily digest by email. Disabled if omitted.
    pub email: Option<Email>,
    /// Posts alerts as JSON to an HTTP endpoint. Disabled if omitted.
    pub webhook: Option<Webhook>,
    /// Forwards alerts to Prometheus Alertmanager. Disabled if omitted.
    pub alertmanager: Option<Alertmanager>,
}

/// A Slack incoming webhook.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `url`")]
pub struct Slack {
    /// URL of the Slack incoming webhook. Required, unless `url_file` names a file that contains it.
    pub url: Secret,
}

/// A PagerDuty Events API v2 integration.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `routing_key`")]
pub struct PagerDuty {
    /// Integration key for the Events API v2. Required, unless `routing_key_file` names a file that contains it.
    pub routing_key: Secret,
    /// Base URL of the Events API, without credentials or `/v2/enqueue`. Default: `https://events.pagerduty.com`.
    #[serde(default = "pagerduty_events")]
    pub url: String,
}

/// Email delivery through an SMTP server.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `smtp`, `from` and `to`")]
pub struct Email {
    /// URL of the SMTP server, such as `smtps://user:password@host`. `smtps://` uses implicit TLS, and `smtp://` uses
    /// STARTTLS if offered. Required, unless `smtp_file` names a file that contains it.
    pub smtp: Secret,
    /// Email address of the sender. Required.
    pub from: String,
    /// Email addresses of the recipients, at least one. Required.
    pub to: Vec<String>,
    /// Time of day to send the daily digest, such as `"08:00"`. If omitted, no digest is sent.
    #[serde(default, deserialize_with = "time_of_day")]
    pub digest_at: Option<Time>,
    /// IANA time zone of `digest_at`, such as `Europe/Berlin`. Default: `UTC`.
    #[serde(default = "universal_time")]
    pub time_zone: String,
}

/// An HTTP endpoint that receives alerts as JSON.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `url`")]
pub struct Webhook {
    /// HTTP or HTTPS URL to post alerts to. Required, unless `url_file` names a file that contains it.
    pub url: Secret,
    /// Key for the HMAC-SHA256 signature in the `Tollgate-Signature` header. Alternatively, `secret_file` names a file
    /// that contains it. If both are omitted, requests are not signed.
    pub secret: Option<Secret>,
}

/// A Prometheus Alertmanager.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `url`")]
pub struct Alertmanager {
    /// Base URL of Alertmanager, without `/api/v2/alerts`. Required, unless `url_file` names a file that contains it.
    pub url: Secret,
}

impl Receivers {
    /// Returns the names of the configured receivers, as used in rules and routes.
    pub fn names(&self) -> Vec<&'static str> {
        let configured = [
            ("slack", self.slack.is_some()),
            ("pagerduty", self.pagerduty.is_some()),
            ("email", self.email.is_some()),
            ("webhook", self.webhook.is_some()),
            ("alertmanager", self.alertmanager.is_some()),
        ];
        configured.into_iter().filter(|(_, is_configured)| *is_configured).map(|(name, _)| name).collect()
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// Reports the first invalid value.
    pub fn check(&self) -> Result<(), FieldError> {
        if let Some(slack) = &self.slack {
            receiver_url("slack.url", slack.url.expose(), &HTTP)?;
        }

        if let Some(pagerduty) = &self.pagerduty {
            not_empty("pagerduty.routing_key", &pagerduty.routing_key)?;
            receiver_url("pagerduty.url", &pagerduty.url, &HTTP)?;

            // This URL appears in logs and errors as it is; the secret is the routing key.
            if pagerduty.url.contains('@') {
                return Err(FieldError::new(
                    "pagerduty.url",
                    "must not contain credentials, because this URL is not redacted",
                ));
            }
        }

        if let Some(email) = &self.email {
            email.check().map_err(|error| error.within("email"))?;
        }

        if let Some(webhook) = &self.webhook {
            receiver_url("webhook.url", webhook.url.expose(), &HTTP)?;
            webhook.secret.as_ref().map_or(Ok(()), |secret| not_empty("webhook.secret", secret))?;
        }

        let alertmanager = self.alertmanager.as_ref();
        alertmanager.map_or(Ok(()), |receiver| receiver_url("alertmanager.url", receiver.url.expose(), &HTTP))
    }
}

impl Email {
    fn check(&self) -> Result<(), FieldError> {
        receiver_url("smtp", self.smtp.expose(), &SMTP)?;
        check_mailbox("from", &self.from)?;
        if self.to.is_empty() {
            return Err(FieldError::new("to", "must contain at least one address"));
        }
        let mut addresses = self.to.iter().enumerate();
        addresses.try_for_each(|(index, address)| check_mailbox(&format!("to[{index}]"), address))?;
        check_time_zone(&self.time_zone)
    }
}

/// Validates a URL while loading the configuration, so that an error can name the file and line.
fn receiver_url(field: &str, text: &str, schemes: &[&str]) -> Result<(), FieldError> {
    validate_url(field, text, schemes)?;
    if Url::parse(text).is_ok_and(|url| url.has_host()) {
        Ok(())
    } else {
        Err(FieldError::new(field, "must be a URL with a host and an optional numeric port"))
    }
}

/// Checks the syntax of an email address.
fn check_mailbox(field: &str, address: &str) -> Result<(), FieldError> {
    if address.parse::<Address>().is_ok() {
        Ok(())
    } else {
        Err(FieldError::new(field, "must be an email address such as `ops@example.org`"))
    }
}

/// Checks that the name is in the system's or the bundled time zone database.
fn check_time_zone(name: &str) -> Result<(), FieldError> {
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'+' | b'-' | b'/');
    let is_name = (1..=MAX_TIME_ZONE_BYTES).contains(&name.len()) && name.bytes().all(is_name_byte);
    if is_name && TimeZone::get(name).is_ok() {
        Ok(())
    } else {
        Err(FieldError::new("time_zone", "must be the name of a time zone such as `Europe/Berlin`"))
    }
}

fn time_of_day<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Time>, D::Error> {
    let text = String::deserialize(deserializer)?;
    Time::strptime(TIME_OF_DAY, text).map(Some).map_err(|_| de::Error::custom("must be a time of day such as `08:00`"))
}

/// Checks that `secret` is not empty.
fn not_empty(field: &str, secret: &Secret) -> Result<(), FieldError> {
    if secret.expose().is_empty() { Err(FieldError::new(field, "must not be empty")) } else { Ok(()) }
}

fn pagerduty_events() -> String {
    PAGERDUTY_EVENTS.to_owned()
}

fn universal_time() -> String {
    "UTC".to_owned()
}
