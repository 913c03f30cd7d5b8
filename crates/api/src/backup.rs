//! Backups of a cluster's definitions.

use serde::{Deserialize, Serialize};

use crate::{FieldError, LimitDocument, Problem, ProviderDocument, RouteDocument, TokenAnswer, parse_json};

/// Version of the format of backups.
pub const BACKUP_FORMAT: u32 = 1;

/// The definitions of a cluster at one instant. It holds no buckets, no Raft state and no signing key, so restoring it cannot roll back what was spent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a backup, as `tollgate backup` writes it")]
pub struct Backup {
    /// Version of this format.
    pub format: u32,
    /// Version of the node that wrote it.
    pub version: String,
    /// Time of the backup, in Unix milliseconds.
    pub taken_ms: i64,
    /// The limits, without those that providers set.
    pub limits: Vec<LimitDocument>,
    /// The providers of AI models.
    pub providers: Vec<BackupProvider>,
    /// The routes that have a provider.
    pub routes: Vec<RouteDocument>,
    /// The tokens of clients, without their secrets.
    pub tokens: Vec<TokenAnswer>,
}

/// A provider in a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `provider`")]
pub struct BackupProvider {
    /// Its settings.
    pub provider: ProviderDocument,
    /// Its key, encrypted by the master key, and bound to its id and host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub sealed_key: Option<String>,
}

/// Answer to `POST /v1/restore`. Definitions are named by kind and name, such as `limit search`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestoreAnswer {
    /// Definitions that were added or replaced.
    pub restored: Vec<String>,
    /// Definitions that differ from the backup and were left as they are.
    pub kept: Vec<String>,
    /// Tokens that were issued again, with their new secrets, which are shown only here.
    pub tokens: Vec<TokenAnswer>,
}

/// The field that every format has.
#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

impl Backup {
    /// Reads a backup. The format is checked first, since another one may have other fields.
    ///
    /// # Errors
    /// Another format, or a text that is no backup.
    // Inline, so that this large and rarely used parser is not compiled with full optimization.
    #[inline]
    pub fn parse(text: &[u8]) -> Result<Self, Problem> {
        let Versioned { format } = parse_json(text)?;
        if format != BACKUP_FORMAT {
            let problem = format!(
                "is {format}, and this release reads {BACKUP_FORMAT}: restore it with the release that wrote it"
            );
            return Err(FieldError::new("format", problem).into());
        }
        Ok(parse_json(text)?)
    }
}
