//! The one-way messages between nodes.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_limiter::{BucketId, ShardId};
use tollgate_peers::messaging::wire::{Invalidations, Notice as LiveNotice, PeerPart, QuorumAge, ShardClaim, Status};
use tollgate_raft::codec::{decode_next, encode};

use super::alerts::Sample;
use super::lanes;
use super::shard::PeerBatch;
use crate::frozen::Frozen;

#[derive(Deserialize, Serialize)]
pub(super) enum Notice {
    Batch(PeerBatch),
    /// From a node whose groups each serve the shard of their own number.
    Status {
        status: Status,
        quorums: Vec<QuorumAge>,
        invalidations: Vec<Invalidations>,
    },
    InvalidateDenial {
        shard: ShardId,
        number: u64,
        bucket: BucketId,
    },
    Service {
        part: PeerPart,
        incarnation: u64,
        sequence: u64,
        message: Bytes,
    },
    /// See [`with_whole_sample`].
    SampleWithoutRejections,
    SampleWithoutCommands,
    SharedStatus {
        status: Status,
        quorums: Vec<QuorumAge>,
        invalidations: Vec<Invalidations>,
        claims: Vec<ShardClaim>,
    },
    DiskStalled,
    Sample {
        age_ms: u64,
        sample: Box<Sample>,
    },
}

frozen_enum! {
    Notice => LiveNotice,
    same { InvalidateDenial { shard, number, bucket }, DiskStalled }
    up {
        Notice::Batch(batch) => LiveNotice::Batch(batch.up()?),
        Notice::Status { status, quorums, invalidations } => {
            let own = |group| ShardClaim { shard: group, group, moves: 0, is_moving: false };
            let claims = status.leads.iter().map(|led| own(led.group)).collect();
            LiveNotice::Status { status, quorums, invalidations, claims }
        }
        Notice::SharedStatus { status, quorums, invalidations, claims } => {
            LiveNotice::Status { status, quorums, invalidations, claims }
        }
        Notice::Service { part, incarnation, sequence, message } => {
            let message = if part == PeerPart::Lanes { lanes::up(&message)?.into() } else { message };
            LiveNotice::Service { part, incarnation, sequence, message }
        }
        Notice::Sample { age_ms, sample } => LiveNotice::Sample { age_ms, sample: sample.up()? },
        Notice::SampleWithoutRejections | Notice::SampleWithoutCommands => return None,
    }
    down {
        LiveNotice::StampWanted(_) => return None,
        LiveNotice::Sample { age_ms, sample } => Notice::Sample { age_ms, sample: Frozen::down(sample)? },
        LiveNotice::Batch(batch) => Notice::Batch(Frozen::down(batch)?),
        LiveNotice::Status { status, quorums, invalidations, claims } => {
            Notice::SharedStatus { status, quorums, invalidations, claims }
        }
        LiveNotice::Service { part, incarnation, sequence, message } => {
            let message = if part == PeerPart::Lanes { lanes::down(&message)?.into() } else { message };
            Notice::Service { part, incarnation, sequence, message }
        }
    }
}

/// Completes a sample that omits its last one or two fields, which are a count and a list, because they are empty.
pub(super) fn with_whole_sample(notice: &[u8]) -> Cow<'_, [u8]> {
    const WITHOUT_REJECTIONS: u32 = 4;
    const WITHOUT_COMMANDS: u32 = 5;
    const WHOLE: u32 = 8;

    let mut fields = notice;
    let omitted: &[u8] = match decode_next(&mut fields) {
        Ok(WITHOUT_REJECTIONS) => &[0; 2 * size_of::<u64>()],
        Ok(WITHOUT_COMMANDS) => &[0; size_of::<u64>()],
        _ => return notice.into(),
    };
    [&encode(&WHOLE), fields, omitted].concat().into()
}
