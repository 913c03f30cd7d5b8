//! The charge of one attempt. However the attempt ends, its budgets, its batch and the spend report get the same
//! amount.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tollgate_api_service::TOKEN_LABEL;
use tollgate_llm::{
    COST_UNIT, Candidate, Charge, ProviderKind, SpendAmount, SpendLabels, TEAM_LABEL, Tariff, USER_LABEL, Usage,
    WireForm, rate_headers,
};
use tollgate_text::decimal_dollars;

use crate::added_cap::CAP_HEADER;
use crate::caller::Caller;
use crate::follower::Follower;
use crate::journal::JournalEntry;
use crate::ledger::OpenSpend;
use crate::plan::Plan;
use crate::prepared::Prepared;
use crate::reserved::Reserved;
use crate::trace::Trace;

/// How long a background response is followed. If it runs longer, its outcome counts as unknown.
pub(crate) const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);

/// How long a response waits for its settlement. An election must not hold it up.
pub(crate) const COMMIT_WAIT: Duration = Duration::from_secs(1);

/// What is known about an attempt's usage.
#[derive(Clone, Copy)]
pub(crate) enum Spent {
    /// The request was never sent, which costs nothing.
    Unsent,
    /// The provider rejected the request, which costs one request and no tokens.
    Rejected,
    /// The provider reported the complete usage.
    Reported(Usage),
    /// The usage is incomplete or missing. Budgets are charged an upper bound, and other limits an estimate.
    Unreported {
        /// The part that the provider has reported.
        partial: Option<Usage>,
        /// The estimated output tokens.
        output: u64,
        /// An upper bound of the output tokens, if the response has ended.
        max_output: Option<u64>,
    },
}

/// The reservations and usage of an attempt. It is settled on drop, unless it was closed.
pub(crate) struct Bill {
    pub(crate) caller: Arc<Caller>,
    pub(crate) trace: Trace,
    pub(crate) rates: Reserved,
    pub(crate) spent: Spent,
    /// The worst case that the attempt holds in the call's cost limit, if it has one.
    pub(crate) held_micros: Option<u64>,
    budgets: Option<Reserved>,
    tariff: Option<Tariff>,
    is_free: bool,
    /// Anthropic does not count cache reads towards its input rate.
    exempts_cache_reads: bool,
    /// The `max_tokens` that Tollgate added, unless it is the model's own maximum.
    pub(crate) cap: Option<u64>,
    /// The length of the request's text, if the estimator should learn from the usage.
    text_bytes: Option<usize>,
    /// The time of the reservation, which selects the budget's window and the report's day.
    at_ms: i64,
    /// `None` once the bill is settled.
    labels: Option<SpendLabels>,
    /// The attempt's number in the trace, once it is sent.
    number: Option<usize>,
    journal_entry: JournalEntry<OpenSpend>,
}

impl Bill {
    pub(crate) fn new(
        caller: &Arc<Caller>,
        plan: &Plan<'_>,
        candidate: &Candidate,
        prepared: &Prepared<'_>,
        (budgets, rates): (Option<Reserved>, Reserved),
    ) -> Self {
        let at_ms = budgets.as_ref().unwrap_or(&rates).at_ms;
        let is_free = prepared.operation.is_free();
        let is_text = !is_free && plan.pin.is_none() && prepared.body.token_ids() == 0;
        Self {
            caller: Arc::clone(caller),
            trace: plan.trace.clone(),
            rates,
            spent: Spent::Unsent,
            held_micros: None,
            budgets,
            tariff: prepared.tariff,
            is_free,
            exempts_cache_reads: candidate.provider.kind == ProviderKind::Anthropic,
            cap: None,
            text_bytes: is_text.then(|| prepared.body.text_bytes()),
            at_ms,
            labels: Some(spend_labels(plan, candidate)),
            number: None,
            journal_entry: caller.ledger.journal.entry(),
        }
    }

    /// Notes that the request is about to be sent. From here on, it is charged even if it is cancelled or the node
    /// crashes. `output` estimates its output tokens.
    pub(crate) fn open(&mut self, output: u64) {
        // A crash may come at any point of a stream.
        self.spent = Spent::Unreported { partial: None, output: self.rates.amount.output, max_output: None };
        self.note_amount();
        self.spent = Spent::Unreported { partial: None, output, max_output: None };
    }

    /// Shows the current amount to the journal and the trace.
    fn note_amount(&mut self) {
        let amount = self.amount();
        match amount.zip(self.labels.clone()) {
            Some((amount, labels)) => self.journal_entry.set(&OpenSpend { at_ms: self.at_ms, labels, amount }),
            None => self.journal_entry.remove(),
        }
        self.number = Some(self.trace.set_amount(self.number, amount.unwrap_or_default()));
    }

    /// Returns whether to read the response even if the client leaves. A budget would otherwise pay the worst case.
    pub(crate) fn should_finish(&self) -> bool {
        self.budgets.is_some() && self.caller.options.finish_abandoned_calls
    }

    pub(crate) fn is_open(&self) -> bool {
        self.labels.is_some()
    }

    /// The cost in millionths of a dollar, or `None` without a price.
    pub(crate) fn cost_micros(&self) -> Option<u64> {
        (self.tariff.is_some() || self.is_free).then(|| self.charge().cost_micros)
    }

    fn priced(&self, usage: Usage) -> Charge {
        let cost_micros = self.tariff.map_or(0, |tariff| tariff.cost(usage));
        Charge { input: usage.input, exempt_input: 0, output: usage.output, cost_micros }
    }

    /// The most likely usage, or `None` if the attempt costs no tokens.
    fn usage(&self) -> Option<Usage> {
        match self.spent {
            _ if self.is_free => None,
            Spent::Unsent | Spent::Rejected => None,
            Spent::Reported(usage) => Some(usage),
            Spent::Unreported { partial, output, .. } => {
                let known = partial.unwrap_or(Usage { input: self.rates.amount.input, ..Usage::default() });
                Some(Usage { output: known.output.max(output), ..known })
            }
        }
    }

    /// The amount for budgets and the spend report.
    fn charge(&self) -> Charge {
        let (Some(budgets), Spent::Unreported { partial, max_output, .. }) = (&self.budgets, self.spent) else {
            let charge = self.usage().map(|usage| self.priced(usage)).unwrap_or_default();

            // An estimate can exceed the worst case.
            let most = self.held_micros.filter(|_| self.is_estimated()).unwrap_or(u64::MAX);
            return Charge { cost_micros: charge.cost_micros.min(most), ..charge };
        };
        let output = budgets.amount.output.min(max_output.unwrap_or(u64::MAX));
        match partial {
            Some(known) => self.priced(Usage { output: known.output.max(output), ..known }),
            None => Charge::at_most(budgets.amount.input, output, self.tariff.as_ref()),
        }
    }

    fn is_estimated(&self) -> bool {
        matches!(self.spent, Spent::Unreported { .. })
    }

    /// The entry for the spend report, or `None` if the attempt costs no tokens.
    fn amount(&self) -> Option<SpendAmount> {
        let (usage, charge) = (self.usage()?, self.charge());
        Some(SpendAmount {
            calls: 1,
            unpriced_calls: u64::from(self.tariff.is_none()),
            estimated_calls: u64::from(self.is_estimated()),
            input_tokens: charge.input,
            cached_input_tokens: usage.cached_input,
            output_tokens: charge.output,
            cost_micros: charge.cost_micros,
        })
    }

    /// The amount for rate limits.
    fn rate_charge(&self) -> Charge {
        let Some(usage) = self.usage() else { return Charge::default() };
        Charge { exempt_input: if self.exempts_cache_reads { usage.cached_input } else { 0 }, ..self.priced(usage) }
    }

    /// The response headers that describe the call's limits, given the `provider`'s own headers.
    pub(crate) fn headers(&self, form: WireForm, provider: &HeaderMap) -> Vec<(&'static str, String)> {
        let (charge, rate_charge) = (self.charge(), self.rate_charge());
        let of_budgets = |unit: &str| self.budgets.as_ref()?.tightest(unit, &charge);
        let tightest = |unit: &str| {
            self.rates
                .tightest(unit, &rate_charge)
                .into_iter()
                .chain(of_budgets(unit))
                .min_by_key(|status| status.remaining)
        };
        let mut headers = rate_headers(form, tightest, |name| provider.get(name)?.to_str().ok(), self.rates.at_ms);
        headers.extend(
            of_budgets(COST_UNIT).map(|status| ("x-tollgate-budget-remaining", decimal_dollars(status.remaining))),
        );
        headers.extend(self.cap.map(|cap| (CAP_HEADER, cap.to_string())));
        headers
    }

    /// Settles the attempt. For a budget, a price or a permit, waits until that is committed, so that the client's next
    /// call sees the refund and a crash does not lose the spend.
    pub(crate) async fn close(&mut self) {
        let is_durable = self.is_open() && (self.budgets.is_some() || self.charge().cost_micros > 0);
        let settling = self.settle();
        if is_durable || settling.iter().any(Option::is_some) {
            let flushed = async {
                if is_durable {
                    self.caller.ledger.flush().await;
                }
                self.journal_entry.remove();
            };
            let [budgets, permits] = settling.map(futures::future::OptionFuture::from);
            let committed = futures::future::join3(budgets, permits, flushed);
            drop(timeout(COMMIT_WAIT, Box::pin(committed)).await);
        }
    }

    /// Settles a background response when it ends.
    pub(crate) async fn follow(mut self, follower: Follower) {
        self.spent = Spent::Unreported { partial: None, output: self.rates.amount.output, max_output: None };
        if let Ok(Some(usage)) = timeout(BACKGROUND_TIMEOUT, follower.final_usage()).await {
            self.spent = Spent::Reported(usage);
        }
        self.close().await;
    }

    /// Records the spend and starts the settlements, once. Returns the tasks that settle budgets or release permits.
    fn settle(&mut self) -> [Option<JoinHandle<()>>; 2] {
        if self.is_open() {
            self.note_amount();
        }
        let (Some(labels), Ok(runtime)) = (self.labels.take(), Handle::try_current()) else { return [None, None] };
        let (charge, rate_charge, at_ms) = (self.charge(), self.rate_charge(), self.at_ms);
        if let (Spent::Reported(usage), Some(text_bytes)) = (self.spent, self.text_bytes) {
            self.caller.estimator.lock().learn(&labels.model, text_bytes, usage);
        }
        self.trace.charge(&charge);
        if let Some(held_micros) = self.held_micros.filter(|_| !self.is_estimated()) {
            self.trace.release(held_micros, &charge);
        }
        let requests = u64::from(!matches!(self.spent, Spent::Unsent));
        let permits = self.rates.start_settlement(&runtime, requests, rate_charge);

        let budgets = self.budgets.as_mut().and_then(|budgets| Some(runtime.spawn(budgets.settle(requests, charge)?)));
        if let Some(amount) = self.amount() {
            self.caller.ledger.record(at_ms, labels, amount);
        }
        [budgets, permits]
    }
}

impl Drop for Bill {
    fn drop(&mut self) {
        self.settle();
        self.journal_entry.remove();
    }
}

/// The attribution of an attempt in the spend report.
pub(crate) fn spend_labels(plan: &Plan<'_>, candidate: &Candidate) -> SpendLabels {
    let label = |name| plan.labels.get(name).unwrap_or_default().to_owned();
    SpendLabels {
        prefix: plan.call.prefix.clone(),
        team: label(TEAM_LABEL),
        key: label(TOKEN_LABEL),
        user: label(USER_LABEL),
        model: candidate.model.name.clone(),
        provider: candidate.id.clone(),
    }
}
