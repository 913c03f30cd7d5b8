//! The audit log, whose entries contain limits and whose stored size depends on their layout.

use serde::{Deserialize, Serialize};
use tollgate_adaptive::Mode;
use tollgate_alerts::Silence;
use tollgate_auth::Scopes;
use tollgate_limiter::LimitName;
use tollgate_llm::CacheScope;
use tollgate_metadata::NodeId;
use tollgate_metadata::audit::{AuditEntry, AuditEvent, Author, BucketCorrection, BucketName};
use tollgate_metadata::size_overrides::SizeBounds;
use tollgate_raft::codec::encoded_bytes;

use super::Limit;
use crate::frozen::Frozen;

#[derive(Deserialize, Serialize)]
pub(super) struct Audit {
    latest: u64,
    bytes: usize,
    entries: Vec<Entry>,
}

impl Frozen for Audit {
    type Live = (u64, usize, Vec<AuditEntry>);

    fn up(self) -> Option<Self::Live> {
        let entries = self.entries.up()?;
        Some((self.latest, entries.iter().map(encoded_bytes).sum(), entries))
    }

    fn down((latest, _, entries): Self::Live) -> Option<Self> {
        let entries = Vec::<Entry>::down(entries)?;
        Some(Self { latest, bytes: entries.iter().map(encoded_bytes).sum(), entries })
    }
}

#[derive(Deserialize, Serialize)]
struct Entry {
    number: u64,
    at_ms: i64,
    author: Author,
    event: Event,
}

frozen_struct!(Entry => AuditEntry, same { number, at_ms, author } frozen { event });

#[derive(Deserialize, Serialize)]
enum Event {
    Limit { name: LimitName, before: Option<Box<Limit>>, after: Option<Box<Limit>> },
    Reset(BucketName),
    NodeExpected(NodeId, String),
    NodeRemoved(NodeId),
    NodeDrained(NodeId, bool),
    JoinTokenMade(u128),
    NodeJoined(u128, u128),
    TokenMade(String, String, Scopes),
    TokenRevoked(String, String),
    ProviderPut(String),
    ProviderDeleted(String),
    RoutePut(String),
    RouteDeleted(String),
    AnswersInvalidated(CacheScope),
    Silenced(Box<Silence>),
    SilenceEnded(u64),
    ModeChosen(Mode, i64),
    SizesFrozen(bool),
    SizesBounded(String, Option<SizeBounds>),
    UpgradeFinalized,
    ReplicationChanged { before: u32, after: u32 },
    FullBackup(i64),
    Corrected(Box<BucketCorrection>),
    Recovered { predecessor: u128, backup_ms: Option<i64> },
    Resumed,
}

frozen_enum! {
    Event => AuditEvent,
    same {
        Reset(bucket), NodeExpected(node, peer), NodeRemoved(node), NodeDrained(node, is_draining), JoinTokenMade(token),
        NodeJoined(token, instance), TokenMade(id, name, scopes), TokenRevoked(id, name), ProviderPut(id),
        ProviderDeleted(id), RoutePut(name), RouteDeleted(name), AnswersInvalidated(scope), Silenced(silence),
        SilenceEnded(id), ModeChosen(mode, until_ms), SizesFrozen(are_frozen), SizesBounded(lane, bounds),
        UpgradeFinalized, ReplicationChanged { before, after }, FullBackup(taken_ms), Corrected(correction),
        Recovered { predecessor, backup_ms }, Resumed,
    }
    up {
        Event::Limit { name, before, after } => AuditEvent::Limit { name, before: before.up()?, after: after.up()? },
    }
    down {
        AuditEvent::Limit { name, before, after } => {
            Event::Limit { name, before: Frozen::down(before)?, after: Frozen::down(after)? }
        }
    }
}
