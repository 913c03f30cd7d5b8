//! The log entries of the metadata group, and their results.

use serde::{Deserialize, Serialize};
use tollgate_alerts::{Entry, Silence};
use tollgate_auth::Token;
use tollgate_limiter::{LimitId, LimitName};
use tollgate_llm::{CacheScope, Configured};
use tollgate_metadata::NodeId;
use tollgate_metadata::audit::{Author, BucketCorrection, BucketName, Signed as LiveSigned};
use tollgate_metadata::guard::GuardEntry;
use tollgate_metadata::join_tokens::JoinTokenUse;
use tollgate_metadata::limit_files::LimitFile as LiveLimitFile;
use tollgate_metadata::location::Location;
use tollgate_metadata::provider_change::{ProviderChange as LiveProviderChange, ProviderUpdate as LiveProviderUpdate};
use tollgate_metadata::sharing::Sharing;
use tollgate_metadata::state::{Applied as LiveApplied, Change as LiveChange, Command as LiveCommand, Identity};
use tollgate_metadata::version::PREVIOUS_VERSION;

use super::Limit;
use super::provider::Provider;
use super::route::Route;
use crate::frozen::Frozen;

#[derive(Deserialize, Serialize)]
pub(crate) enum Command {
    /// Founds a cluster with one group for each shard.
    Found(Identity),
    Change(u128, Box<Change>),
    Forget(NodeId),
    Alerts(Box<Entry>),
    FoundShared(Identity),
}

frozen_enum! {
    Command => LiveCommand,
    same { Forget(node), Alerts(entry) }
    up {
        Command::Found(identity) => LiveCommand::Found { identity, sharing: Sharing::Off, version: PREVIOUS_VERSION },
        Command::FoundShared(identity) => LiveCommand::found(identity, PREVIOUS_VERSION),
        Command::Change(id, change) => LiveCommand::Change(id, *change.up()?),
    }
    down {
        LiveCommand::Found { identity, sharing: Sharing::SinceFounding, version: PREVIOUS_VERSION } => {
            Command::FoundShared(identity)
        }
        LiveCommand::Found { .. } | LiveCommand::Warn { .. } => return None,
        LiveCommand::Change(id, change) => Command::Change(id, Box::new(Change::down(change)?)),
    }
}

#[derive(Deserialize, Serialize)]
pub(crate) enum Change {
    PutLimit(Limit),
    DeleteLimit(LimitName),
    ApplyFile(NodeId, LimitFile),
    Introduce { node: NodeId, peer: String, http: String, instance: u128 },
    AddNode(NodeId, String),
    RemoveNode(NodeId),
    SetDraining(NodeId, bool),
    PutSilence(Silence, i64),
    EndSilence(u64, i64),
    Guard(GuardEntry),
    UseInlineLimit { limit: LimitId, day: u32, most: u32 },
    UseJoinToken(JoinTokenUse),
    AddToken(String, Box<Token>),
    RevokeToken(String),
    NoteTokenUse(String, i64),
    NoteJoinToken(u128),
    NoteReset(BucketName),
    Provider(ProviderChange),
    Signed(Box<Signed>),
    Locate { node: NodeId, instance: u128, location: Location },
    CancelRemoval(NodeId),
    ShareGroups,
    SetReplication(u32),
    NoteBackup(i64),
    NoteCorrection(Box<BucketCorrection>),
    Resume(i64),
}

frozen_enum! {
    Change => LiveChange,
    same {
        DeleteLimit(name), Introduce { node, peer, http, instance }, AddNode(node, peer), RemoveNode(node),
        SetDraining(node, is_draining), PutSilence(silence, at_ms), EndSilence(id, at_ms), Guard(entry),
        UseJoinToken(used), AddToken(id, token), RevokeToken(id), NoteTokenUse(id, at_ms), NoteJoinToken(token),
        NoteReset(bucket), Locate { node, instance, location }, CancelRemoval(node), SetReplication(replication),
        NoteBackup(taken_ms), NoteCorrection(correction), Resume(at_ms),
    }
    up {
        Change::PutLimit(limit) => LiveChange::PutLimit(limit.up()?),
        Change::ApplyFile(node, file) => LiveChange::ApplyFile(node, file.up()?),
        Change::Provider(change) => LiveChange::Provider(change.up()?),
        Change::Signed(signed) => LiveChange::Signed(signed.up()?),
        Change::ShareGroups => LiveChange::RaiseVersion(PREVIOUS_VERSION),
        Change::UseInlineLimit { .. } => return None,
    }
    down {
        LiveChange::PutLimit(limit) => Change::PutLimit(Frozen::down(limit)?),
        LiveChange::ApplyFile(node, file) => Change::ApplyFile(node, Frozen::down(file)?),
        LiveChange::Provider(change) => Change::Provider(Frozen::down(change)?),
        LiveChange::Signed(signed) => Change::Signed(Frozen::down(signed)?),
        LiveChange::RaiseVersion(PREVIOUS_VERSION) => Change::ShareGroups,
        LiveChange::PutLimits(limits) => Change::PutLimit(Frozen::down(only(limits)?)?),
        LiveChange::AddTokens(tokens) => only(tokens).map(|(id, token)| Change::AddToken(id, Box::new(token)))?,
        LiveChange::RaiseVersion(_) => return None,
    }
}

/// Version 20 has no lists.
fn only<T>(list: Vec<T>) -> Option<T> {
    <[T; 1]>::try_from(list).ok().map(|[item]| item)
}

#[derive(Deserialize, Serialize)]
pub(crate) struct LimitFile {
    limits: Vec<Limit>,
    modified_ms: Option<i64>,
}

frozen_struct!(LimitFile => LiveLimitFile, same { modified_ms } frozen { limits });

#[derive(Deserialize, Serialize)]
pub(crate) struct Signed {
    author: Author,
    at_ms: i64,
    change: Change,
}

frozen_struct!(Signed => LiveSigned, same { author, at_ms } frozen { change });

#[derive(Deserialize, Serialize)]
pub(crate) enum ProviderChange {
    Put(String, Box<ProviderUpdate>, Vec<Limit>),
    Delete(String),
    PutRoute(String, Route),
    DeleteRoute(String),
    Invalidate(CacheScope),
    Configured(NodeId, Configured),
}

frozen_enum! {
    ProviderChange => LiveProviderChange,
    same { Delete(id), DeleteRoute(name), Invalidate(scope), Configured(node, configured) }
    up {
        ProviderChange::Put(id, update, limits) => LiveProviderChange::Put(id, update.up()?, limits.up()?),
        ProviderChange::PutRoute(name, route) => LiveProviderChange::PutRoute(name, route.up()?),
    }
    down {
        LiveProviderChange::Put(id, update, limits) => {
            ProviderChange::Put(id, Frozen::down(update)?, Frozen::down(limits)?)
        }
        LiveProviderChange::PutRoute(name, route) => ProviderChange::PutRoute(name, Frozen::down(route)?),
    }
}

#[derive(Deserialize, Serialize)]
pub(crate) struct ProviderUpdate {
    before: Option<Provider>,
    after: Provider,
}

frozen_struct!(ProviderUpdate => LiveProviderUpdate, same {} frozen { before, after });

#[derive(Deserialize, Serialize)]
pub(crate) enum Applied {
    Done,
    Created,
    UnknownLimit,
    TooManyLimits,
    TooManyInlineLimits,
    UnknownNode,
    TooManyNodes,
    OtherData,
    AddressTaken,
    ElsewhereAlready,
    LastNode,
    Superseded,
    TokenSpent,
    TokenRevoked,
    UnknownToken,
    TooManyTokens,
    UnknownProvider,
    UnknownRoute,
    TooManyProviders,
    Alerts(tollgate_alerts::Applied),
    ReplacementCycle,
}

frozen_enum! {
    Applied => LiveApplied,
    same {
        Done, Created, UnknownLimit, TooManyLimits, UnknownNode, TooManyNodes, OtherData, AddressTaken, ElsewhereAlready,
        LastNode, Superseded, TokenSpent, TokenRevoked, UnknownToken, TooManyTokens, UnknownProvider, UnknownRoute,
        TooManyProviders, Alerts(applied), ReplacementCycle,
    }
    up {
        Applied::TooManyInlineLimits => LiveApplied::TooManyLimits,
    }
    down {}
}
