//! Charges the messages of a provider batch, and then reports them.
//!
//! The results are read twice, because they can exceed memory. The first reading keeps only the usage. Charging comes
//! first, so that a batch's spend is complete when its webhook fires.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::StreamExt;
use tollgate_jobs::{CallDetails, CallResult, CallSummary, Member, Planted, ProviderPhase, Rejection, Report, Usage};

use super::Driver;
use crate::batch_api::{BatchProvider, Line};
use crate::reporter::ReportBuffer;

impl Driver<'_> {
    /// Finishes a batch that the provider has ended.
    pub(super) async fn collect(
        &self,
        provider: &dyn BatchProvider,
        id: &str,
    ) -> Result<Option<ProviderPhase>, String> {
        let _turn = self.all.collections.acquire().await;
        let members = self.members().await?;
        let member_of = |custom_id: &str| self.member_of(&members, custom_id);

        let (mut billed, mut lines) = (BTreeMap::new(), provider.results(id, &member_of));
        while let Some(line) = lines.next().await.transpose()? {
            if let Line::Own(member, Some(CallResult::Succeeded(call, _) | CallResult::Failed { call, .. })) = line
                && call.usage != Usage::default()
            {
                let call = CallSummary { usage: call.usage, details: call.details, ..CallSummary::default() };
                billed.entry(member.message).or_insert(call);
            }
        }
        self.charge(&members, |member| billed.remove(&member.message)).await?;

        let mut buffer = ReportBuffer::new(&self.all.node, self.group());
        let (mut reported, mut lines) = (BTreeSet::new(), provider.results(id, &member_of));
        while let Some(line) = lines.next().await.transpose()? {
            if let Line::Own(member, Some(result)) = line
                && reported.insert(member.message)
            {
                provider.record(member, &result);
                buffer.push(report(member, result)).await;
            }
        }
        for member in members.iter().filter(|member| !reported.contains(&member.message)) {
            buffer.push(report(member, self.skipped())).await;
        }
        buffer.commit().await;
        Ok(Some(ProviderPhase::Finished))
    }

    /// The result of a message that the provider did not run.
    fn skipped(&self) -> CallResult {
        if self.found.is_unwanted || self.has_cancelled {
            return CallResult::Postponed { wait_ms: 0, is_limited: false };
        }
        let error = "the provider's batch expired or was cancelled before the message ran".to_owned();
        let call = CallSummary { class: "timeout".to_owned(), error, ..CallSummary::default() };
        CallResult::Failed { call, answer: Bytes::new(), retry_in_ms: Some(0) }
    }

    /// Finishes a batch that did not run.
    pub(super) async fn refund(&self, rejection: &Rejection) -> Result<Option<ProviderPhase>, String> {
        let members = self.members().await?;
        self.charge(&members, |_| None).await?;

        let mut buffer = ReportBuffer::new(&self.all.node, self.group());
        for (position, member) in (0..).zip(&members) {
            let invalid = rejection.invalid.iter().find(|(invalid, _)| *invalid == position);
            buffer.push(report(member, invalid.map_or(&rejection.result, |(_, result)| result).clone())).await;
        }
        buffer.commit().await;
        Ok(Some(ProviderPhase::Finished))
    }

    /// Finishes a batch whose results cannot be read. Each message is charged its worst case, and fails: only the user
    /// can decide to pay for it again.
    pub(super) async fn write_off(&self, reason: &str) -> Result<Option<ProviderPhase>, String> {
        let members = self.members().await?;
        let call = |member: &Member| CallSummary {
            class: "provider".to_owned(),
            error: format!("the provider's batch could not be read: {reason}"),
            usage: member.worst_case,
            details: CallDetails { is_cost_unknown: true, ..CallDetails::default() },
            ..CallSummary::default()
        };
        self.charge(&members, |member| Some(call(member))).await?;

        let mut buffer = ReportBuffer::new(&self.all.node, self.group());
        for member in &members {
            let result = CallResult::Failed { call: call(member), answer: Bytes::new(), retry_in_ms: None };
            buffer.push(report(member, result)).await;
        }
        buffer.commit().await;
        Ok(Some(ProviderPhase::Finished))
    }

    async fn charge(
        &self,
        members: &[Member],
        mut call_of: impl FnMut(&Member) -> Option<CallSummary>,
    ) -> Result<(), String> {
        let calls: Vec<_> = members.iter().map(|member| (member, call_of(member))).collect();
        let is_new = Planted::ProviderBatchesChargedTwice.is_made();
        self.all.api.charge(if is_new { self.all.entropy.bits() } else { self.found.id.random }, &calls).await
    }
}

fn report(member: &Member, result: CallResult) -> Report {
    Report { message: member.message, lease: member.lease, result }
}
