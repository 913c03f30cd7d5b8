//! Checks a connecting node's credential against the identity that it claims.

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;

use crate::claim::TokenClaim;
use crate::hello::Hello;
use crate::{HelloRejection, NodeId};

/// The credential with which a connecting node authenticated.
pub(super) enum Proof {
    None,
    Key,
    /// A join token, which permits only a request for the cluster keys.
    Token(TokenClaim),
    Certificate(CertificateDer<'static>),
}

impl Proof {
    /// Checks that this credential permits the identity in `hello`. A node that has moved from `known_host` needs a
    /// certificate for its number, because a certificate for the new host could belong to another node.
    pub(super) fn check(&self, hello: &Hello, known_host: Option<&str>) -> Result<(), HelloRejection> {
        match self {
            Self::None | Self::Key => Ok(()),
            Self::Token(_) => Err(HelloRejection::KeyRequired),
            Self::Certificate(certificate) => {
                let has_moved = known_host.is_some_and(|known| known != hello.host());
                let host = if has_moved { "" } else { hello.host() };
                if names(certificate, host, hello.from) { Ok(()) } else { Err(HelloRejection::OtherCertificate) }
            }
        }
    }
}

/// Returns whether the certificate names either `host` or the node's number, such as `node-3`.
pub(super) fn names(certificate: &CertificateDer<'_>, host: &str, node: NodeId) -> bool {
    let Ok(certificate) = ParsedCertificate::try_from(certificate) else { return false };
    [without_brackets(host).to_owned(), format!("node-{node}")]
        .into_iter()
        .any(|name| ServerName::try_from(name).is_ok_and(|name| verify_server_name(&certificate, &name).is_ok()))
}

pub(super) fn without_brackets(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}
