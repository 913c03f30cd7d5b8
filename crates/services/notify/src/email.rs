//! Sends alerts by email through an SMTP relay (RFC 5321, RFC 6409).
//!
//! `smtps://` uses implicit TLS, on port 465 by default. `smtp://` uses STARTTLS if offered, and requires it before
//! sending a password. Its default port is 587 with credentials and 25 without. STARTTLS is skipped on loopback, where
//! traffic stays local and certificates are rarely trusted. A `ca_file` or `?tls=required` makes it mandatory.
//! Without that parameter, the remote ports 465 and 587 override the scheme, because providers call both of them "TLS".
//!
//! This module drives the SMTP session itself, because lettre's transport has three drawbacks. Its timeout covers only
//! connecting. It does not report whether a failed message may have been sent. One rejected recipient fails the
//! delivery for all.

use std::fmt;
use std::time::Duration;

use jiff::fmt::rfc2822;
use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, MultiPart};
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters, TlsParametersBuilder};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, MailParameter};
use lettre::{Address, Message};
use reqwest::Url;
use tokio::time::{error::Elapsed, timeout_at};
use tollgate_alerts::{Attempt, RetryLater};
use tollgate_api::Secret;

use super::ReceiversError;
use super::printable::one_line;
use super::redactor::account;
use super::rendered::RenderedMessage;
use super::trust::Trust;
use crate::settings;

const NAME: &str = "email";
/// Timeout of each connection attempt.
const CONNECT: Duration = Duration::from_secs(5);
/// Maximum characters in a subject. Mail clients display no more.
const MOST_SUBJECT: usize = 200;
/// Default ports for implicit TLS, authenticated submission and unauthenticated relay.
const SMTPS: u16 = 465;
const SUBMISSION: u16 = 587;
const SMTP: u16 = 25;

/// An email receiver.
#[derive(Debug)]
pub(super) struct Email {
    smtp: Secret,
    from: Address,
    to: Vec<Address>,
    trust: Option<Trust>,
}

/// Connection settings of the SMTP server.
struct Server {
    host: String,
    port: u16,
    encryption: Encryption,
    account: Option<Credentials>,
}

/// The TLS policy of an SMTP session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Encryption {
    /// Implicit TLS.
    Always,
    /// Mandatory STARTTLS.
    Required,
    /// Opportunistic STARTTLS.
    IfOffered,
    /// No TLS.
    Needless,
}

/// An SMTP session that is ready for the message body.
struct Ready {
    connection: AsyncSmtpConnection,
    refused: Refused,
}

/// The rejected recipients, with the server's responses.
#[derive(Debug, Default)]
struct Refused(Vec<(String, Error)>);

/// Why an SMTP session failed before the message was sent.
#[derive(Debug)]
enum Failure {
    /// An SMTP or network error.
    Smtp(Error),
    /// The server rejected all recipients.
    AllRefused(Refused),
    /// The server lacks STARTTLS, although it is required.
    NotEncrypted,
    /// The `ca_file` does not verify the server.
    Untrusted(tokio_rustls::rustls::Error),
    /// The session timed out.
    Late,
}

impl Email {
    /// # Errors
    /// Fails if an email address, the SMTP URL or the `ca_file` is invalid.
    pub(super) fn new(settings: &settings::Email) -> Result<Self, ReceiversError> {
        let address = |text: &String| {
            text.parse::<Address>()
                .map_err(|_| ReceiversError::new(NAME, "`from` or `to` contains an invalid email address"))
        };
        let to = settings.to.iter().map(address).collect::<Result<_, _>>()?;
        let trust = settings.ca_file.as_deref().map(Trust::read).transpose();
        let trust = trust.map_err(|problem| ReceiversError::new(NAME, problem))?;
        let email = Self { smtp: settings.smtp.clone(), from: address(&settings.from)?, to, trust };
        email.server().ok_or_else(|| ReceiversError::new(NAME, "`smtp` is not a URL with a host"))?;
        Ok(email)
    }

    /// Makes one delivery attempt.
    pub(super) async fn deliver(&self, rendered: &RenderedMessage) -> Attempt {
        let (Some(server), Some(mail)) = (self.server(), self.mail(rendered)) else {
            return Attempt::GivenUp("failed to build the email".to_owned());
        };

        let only = rendered.message.destination().1;
        let to: Vec<_> = self.to.iter().filter(|address| only.is_none_or(|only| address.to_string() == only)).collect();
        if to.is_empty() {
            return Attempt::Delivered("the address is no longer a recipient".to_owned());
        }

        let ready = timeout_at(rendered.deadline, self.prepare(&server, &to)).await;
        let mut ready = match ready.unwrap_or(Err(Failure::Late)) {
            Ok(ready) => ready,
            Err(failure) => return failure.attempt(),
        };

        let answer = timeout_at(rendered.deadline, ready.connection.message(&mail)).await;
        let attempt = judge(answer.map(|answer| answer.map(|answer| words(&answer))), &ready.refused);

        // Skip QUIT: it cannot change the outcome, and an unresponsive server would delay other deliveries.
        drop(ready);
        attempt
    }

    /// Connects and logs in, without sending a message.
    pub(super) async fn probe(&self) -> Result<(), String> {
        let server = self.server().ok_or("`smtp` is not a URL with a host")?;
        self.log_in(&server).await.map(drop).map_err(|failure| failure.describe().1)
    }

    fn server(&self) -> Option<Server> {
        let url = Url::parse(self.smtp.expose()).ok()?;
        let (user, password) = account(&url);
        let account = password.map(|password| Credentials::new(user, password));
        let host = url.host_str()?.trim_matches(['[', ']']).to_owned();
        let is_here = matches!(host.as_str(), "localhost" | "127.0.0.1" | "::1");
        let is_smtps = url.scheme() == "smtps";
        let port = url.port().unwrap_or(match (is_smtps, &account) {
            (true, _) => SMTPS,
            (false, Some(_)) => SUBMISSION,
            (false, None) => SMTP,
        });

        let is_set = |tls: &str| url.query_pairs().any(|(name, value)| name == "tls" && value == tls);
        let demands_tls = is_smtps || self.trust.is_some() || is_set("required");
        let port_decides = [SMTPS, SUBMISSION].contains(&port) && !is_here && !is_set("required");
        let is_implicit = if port_decides { port == SMTPS } else { is_smtps };
        let encryption = if is_implicit {
            Encryption::Always
        } else if demands_tls || account.is_some() && !is_here {
            Encryption::Required
        } else if is_here {
            Encryption::Needless
        } else {
            Encryption::IfOffered
        };
        Some(Server { port, host, encryption, account })
    }

    async fn log_in(&self, server: &Server) -> Result<AsyncSmtpConnection, Failure> {
        // lettre takes no custom verifier. With a `ca_file`, it checks only that the server holds its certificate's key,
        // and the certificate is verified here, before anything but EHLO is sent.
        let tls = TlsParameters::builder(server.host.clone()).dangerous_accept_invalid_certs(self.trust.is_some());
        let mut connection = server.connect(tls).await?;
        if let Some(trust) = &self.trust {
            trust.verify(connection.certificate_chain()?, &server.host).map_err(Failure::Untrusted)?;
        }

        if let Some(account) = &server.account {
            connection.auth(DEFAULT_MECHANISMS, account).await?;
        }
        Ok(connection)
    }

    /// Runs the SMTP session up to and including the `DATA` command.
    async fn prepare(&self, server: &Server, to: &[&Address]) -> Result<Ready, Failure> {
        let mut connection = self.log_in(server).await?;
        let is_plain = self.to.iter().chain([&self.from]).all(|address| address.to_string().is_ascii());
        let parameters = if is_plain { Vec::new() } else { vec![MailParameter::SmtpUtfEight] };
        connection.command(Mail::new(Some(self.from.clone()), parameters)).await?;
        let refused = Self::name_recipients(&mut connection, to).await?;
        connection.command(Data).await?;
        Ok(Ready { connection, refused })
    }

    /// Sends `RCPT TO` for each recipient and returns the rejected ones. Fails if all are rejected.
    async fn name_recipients(connection: &mut AsyncSmtpConnection, to: &[&Address]) -> Result<Refused, Failure> {
        let mut refused = Refused::default();
        for &address in to {
            match connection.command(Rcpt::new(address.clone(), Vec::new())).await {
                Ok(_) => {}
                // One rejected recipient must not block delivery to the others.
                Err(error) if error.status().is_some() => {
                    tracing::warn!(%address, %error, "SMTP server rejected alert recipient");
                    refused.0.push((address.to_string(), error));
                }
                Err(error) => return Err(error.into()),
            }
        }

        if refused.0.len() == to.len() { Err(Failure::AllRefused(refused)) } else { Ok(refused) }
    }

    /// Encodes the notification as an email. Returns `None` if encoding fails.
    fn mail(&self, rendered: &RenderedMessage) -> Option<Vec<u8>> {
        let mailbox = |address: &Address| Mailbox::new(None, address.clone());
        let mut mail = Message::builder()
            .from(mailbox(&self.from))
            .subject(one_line(&rendered.summary, MOST_SUBJECT))
            // The ID is stable across retries, so that servers and clients can detect duplicates.
            .message_id(Some(format!("<{}@{}>", identifier(&rendered.id), self.from.domain())))
            .raw_header(raw(
                "Date",
                rfc2822::to_string(&rendered.written().to_zoned_datetime(jiff::tz::TimeZone::UTC)).ok()?,
            ))
            // Suppresses automatic replies (RFC 3834).
            .raw_header(raw("Auto-Submitted", "auto-generated".to_owned()));

        for address in &self.to {
            mail = mail.to(mailbox(address));
        }

        let text = format!("{}\n\n{}", rendered.summary, rendered.details);
        Some(mail.multipart(MultiPart::alternative_plain_html(text, rendered.page.clone())).ok()?.formatted())
    }
}

impl Server {
    async fn connect(&self, tls: TlsParametersBuilder) -> Result<AsyncSmtpConnection, Failure> {
        let hello = ClientId::default();
        let at = (self.host.as_str(), self.port);
        if self.encryption == Encryption::Always {
            let tls = tls.build()?;
            return Ok(AsyncSmtpConnection::connect_tokio1(at, Some(CONNECT), &hello, Some(tls), None).await?);
        }

        let mut connection = AsyncSmtpConnection::connect_tokio1(at, Some(CONNECT), &hello, None, None).await?;
        if self.encryption == Encryption::Needless {
            return Ok(connection);
        }

        // Never send a password over an unencrypted connection.
        if connection.can_starttls() {
            connection.starttls(tls.build()?, &hello).await?;
        } else if self.encryption == Encryption::Required {
            return Err(Failure::NotEncrypted);
        }

        Ok(connection)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Smtp(error)
    }
}

impl Failure {
    /// Returns whether the failure is permanent, and its reason.
    fn describe(self) -> (bool, String) {
        match self {
            Self::Untrusted(error) => (false, format!("failed to connect: {error}")),
            Self::Smtp(error) => (error.is_permanent() || error.is_client(), format!("failed to send: {error}")),
            Self::AllRefused(refused) => {
                let is_permanent = refused.0.iter().all(|(_, error)| error.is_permanent());
                (is_permanent, format!("the server rejected all recipients: {refused}"))
            }
            Self::NotEncrypted => {
                (true, "failed to send: the configuration requires STARTTLS, which the server lacks".to_owned())
            }
            Self::Late => (false, "failed to send: the server timed out".to_owned()),
        }
    }

    /// Classifies a failure before sending as permanent or retryable.
    fn attempt(self) -> Attempt {
        let (is_lasting, reason) = self.describe();

        // The message was not sent, so a retry cannot create a duplicate.
        if is_lasting {
            Attempt::GivenUp(reason)
        } else {
            Attempt::Retry(RetryLater { after: None, may_have_arrived: false, reason, recipients: Vec::new() })
        }
    }
}

/// Classifies the server's response to the message body.
fn judge(answer: Result<Result<String, Error>, Elapsed>, refused: &Refused) -> Attempt {
    match answer {
        Ok(Ok(words)) if refused.0.is_empty() => Attempt::Delivered(words),
        // A permanent rejection gets a copy too. Its one attempt records the failure.
        Ok(Ok(words)) => Attempt::Retry(RetryLater {
            after: None,
            may_have_arrived: false,
            reason: format!("{words}; rejected recipients: {refused}"),
            recipients: refused.0.iter().map(|(address, _)| address.clone()).collect(),
        }),
        Ok(Err(error)) if error.is_permanent() => Attempt::GivenUp(format!("the server rejected the message: {error}")),
        // Once the body is sent, only an explicit rejection proves that it was not delivered.
        Ok(Err(error)) => Attempt::Retry(RetryLater {
            after: None,
            may_have_arrived: !error.is_transient(),
            reason: format!("sent but not confirmed: {error}"),
            recipients: Vec::new(),
        }),
        Err(_) => Attempt::Retry(RetryLater {
            after: None,
            may_have_arrived: true,
            reason: "sent but not confirmed: the server timed out".to_owned(),
            recipients: Vec::new(),
        }),
    }
}

fn words(answer: &lettre::transport::smtp::response::Response) -> String {
    format!("{} {}", answer.code(), answer.message().collect::<Vec<_>>().join(" "))
}

/// Sanitizes a string for the local part of a Message-ID.
fn identifier(text: &str) -> String {
    let fit = |character: char| if character.is_ascii_alphanumeric() { character } else { '-' };
    text.chars().map(fit).collect()
}

fn raw(name: &'static str, text: String) -> HeaderValue {
    HeaderValue::new(HeaderName::new_from_ascii_str(name), text)
}

impl fmt::Display for Refused {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each: Vec<_> = self.0.iter().map(|(address, error)| format!("{address} ({error})")).collect();
        formatter.write_str(&each.join(", "))
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Server")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_selects_the_port_and_the_encryption() {
        for (url, expected) in [
            ("smtp://relay.test", (25, Encryption::IfOffered)),
            ("smtp://relay.test?tls=required", (25, Encryption::Required)),
            ("smtp://me@example.org:pw@relay.test", (587, Encryption::Required)),
            ("smtp://me:pw@relay.test:465", (465, Encryption::Always)),
            ("smtps://relay.test:587", (587, Encryption::Required)),
            ("smtps://relay.test:587?tls=required", (587, Encryption::Always)),
            ("smtp://localhost:465", (465, Encryption::Needless)),
            ("smtps://localhost:2465", (2465, Encryption::Always)),
            ("smtp://me:pw@localhost", (587, Encryption::Needless)),
        ] {
            let from = "a@example.org".parse().expect("an address");
            let server = Email { smtp: Secret::new(url), from, to: Vec::new(), trust: None }.server().expect("a URL");
            assert_eq!((server.port, server.encryption), expected, "{url}");
        }
    }
}
