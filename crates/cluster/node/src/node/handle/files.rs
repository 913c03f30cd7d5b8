//! The node's API for applying the limits of its configuration file.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use tollgate_limiter::Limit;
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::earlier_defaults::with_earlier_algorithm;
use tollgate_metadata::limit_files::LimitFile;
use tollgate_metadata::state::Change;
use tollgate_peers::messaging::wire::Request;
use tollgate_peers::timeouts::MAX_ROUND_TRIP;

use super::Node;
use crate::node::author::{acting_for, configuration_author};
use crate::node::file_status::{DEFERRED_FILE, STALE_FILE};
use crate::node::startup::AppliedConfig;

impl Node {
    /// Returns whether any node's configuration file matches the limit's current definition.
    pub fn is_from_file(&self, limit: &Limit) -> bool {
        self.meta.state().read(|state| state.is_from_file(limit))
    }

    /// Returns what a new configuration of this node would replace.
    pub async fn applied_config(&self) -> AppliedConfig {
        let peers = self.peers.alive(self.meta.members()).into_iter();
        let peers = peers.filter(|peer| *peer != self.me);
        let name_at = |peer| self.peers.call::<Option<String>>(peer, &Request::ClusterName, MAX_ROUND_TRIP * 2);
        let peer_names = join_all(peers.map(name_at)).await.into_iter().flatten().flatten().collect();
        AppliedConfig {
            peer_names,
            node: self.me,
            joined_as: self.joined_as(),
            limits: self.limits(),
            limits_of_file: self.meta.state().read(|state| state.limits_of_file(self.me).cloned().collect()),
            catalog: self.catalog(),
        }
    }

    /// Describes the parts of this node's configuration that the cluster has not accepted.
    pub fn ignored_settings(&self) -> Vec<String> {
        self.skipped_file().map(str::to_owned).into_iter().chain(self.region_doubt()).collect()
    }

    /// Explains that the cluster has skipped this node's latest file, if that is so: it is outdated, or waits for the cluster version.
    pub fn skipped_file(&self) -> Option<&'static str> {
        let deferred = self.file.is_deferred.load(Ordering::Relaxed).then_some(DEFERRED_FILE);
        deferred.or(self.file.is_stale.load(Ordering::Relaxed).then_some(STALE_FILE))
    }

    /// Applies the configured limits that changed since this node last applied its file. Logs and skips an outdated
    /// file.
    ///
    /// # Errors
    /// Fails if there are too many limits, or the metadata group cannot commit.
    pub async fn apply_file(&self, file: LimitFile) -> Result<(), ChangeError> {
        let mut provisional = self.file.provisional.lock().await;
        let is_provisional = !self.is_finalized();
        self.commit_file(if is_provisional { self.with_earlier_algorithms(file.clone()) } else { file.clone() })
            .await?;
        *provisional = is_provisional.then_some(file);
        Ok(())
    }

    /// Keeps the file's token buckets until the shards can convert their usage to windows.
    fn with_earlier_algorithms(&self, LimitFile { limits, modified_ms }: LimitFile) -> LimitFile {
        self.meta.state().read(|state| {
            let earlier = |limit: Limit| {
                let enforced = state.limits().get(limit.name.as_str()).map(|(_, enforced)| &**enforced);
                let stored = state.in_file(self.me, &limit.name).or(enforced);
                stored.into_iter().fold(limit, with_earlier_algorithm)
            };
            LimitFile { limits: limits.into_iter().map(earlier).collect(), modified_ms }
        })
    }

    /// Applies the last file again, if that was applied before the cluster version rose. Returns `false` if this must
    /// be retried.
    pub(super) async fn reapply_provisional_file(&self) -> bool {
        let mut provisional = self.file.provisional.lock().await;
        let Some(file) = provisional.clone() else { return true };
        let is_done = !matches!(self.commit_file(file).await, Err(ChangeError::Unavailable(_)));
        provisional.take_if(|_| is_done);
        is_done
    }

    async fn commit_file(&self, mut file: LimitFile) -> Result<(), ChangeError> {
        self.omit_ignored(&mut file).await?;
        let is_first = !self.meta.state().read(|state| state.has_file_of(self.me));
        let configured: BTreeSet<_> = file.limits.iter().map(|limit| &limit.name).collect();
        let removed: Vec<_> = self.meta.state().read(|state| {
            state
                .limits_of_file(self.me)
                .filter(|limit| !configured.contains(&limit.name))
                .map(|limit| limit.name.clone())
                .collect()
        });
        let first_limits = if is_first { file.limits.clone() } else { Vec::new() };

        // A file dated in the future would make all later edits look old.
        file.modified_ms = file.modified_ms.map(|modified_ms| modified_ms.min(self.environment.clock.wall_ms()));
        let (author, before) = (configuration_author(self.me), self.limits());
        let applied = acting_for(author, self.changes.change(Change::ApplyFile(self.me, file))).await;
        self.file.is_deferred.fetch_and(matches!(applied, Err(ChangeError::Unavailable(_))), Ordering::Relaxed);
        let is_stale = applied == Err(ChangeError::Superseded);
        self.file.is_stale.store(is_stale, Ordering::Relaxed);
        if is_stale {
            tracing::warn!("{STALE_FILE}");
            self.file.is_applied.store(true, Ordering::Relaxed);
            return Ok(());
        }

        applied?;
        let after = self.limits();
        for limit in removed.iter().filter(|name| after.get(name.as_str()).is_none()) {
            match before.get(limit.as_str()).and_then(|(id, _)| after.with_id(id)) {
                Some(new) => tracing::info!(%limit, to = %new.name, "renamed a limit, which keeps its usage"),
                None => tracing::info!(%limit, "removed a limit that the configuration no longer has"),
            }
        }
        for limit in first_limits
            .iter()
            .filter(|limit| !self.meta.state().read(|state| state.enforces_file(self.me, &limit.name)))
        {
            tracing::warn!(limit = %limit.name, "the cluster keeps its own definition of a configured limit; to replace it, use `tollgate limits put`");
        }
        if !self.file.is_applied.swap(true, Ordering::Relaxed) {
            tracing::info!(node = self.me, limits = self.limits().len(), "applied configured limits");
        }
        Ok(())
    }
}
