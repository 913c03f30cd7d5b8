//! State shared by all provider calls: the HTTP client, token estimates and retry budgets.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tollgate_api_service::ApiService;
use tollgate_llm::{AccountProblem, Estimator, Provider};
use tollgate_node::{Clock, Entropy};

use crate::call_error::CallError;
use crate::calls_in_flight::CallsInFlight;
use crate::feedback::Feedback;
use crate::histories::Histories;
use crate::last_errors::LastErrors;
use crate::ledger::Ledger;
use crate::measurements::Measurements;
use crate::model_lists::ModelLists;
use crate::options::ProxyOptions;
use crate::pending_units::PendingUnits;
use crate::provider_client;
use crate::recent::Recent;
use crate::redaction::CallKey;
use crate::retry_budgets::RetryBudgets;
use crate::revocation::LiveKeys;
use crate::sharing::Sharing;
use crate::tracker::Tracker;

/// How long a failed request or fallback, and a server's rejection of a field, are remembered.
const MEMORY: Duration = Duration::from_secs(900);

/// Maximum number of abandoned and background calls that a node finishes. Others count as unknown outcomes.
const MAX_DETACHED: usize = 10_000;

/// Calls providers.
pub(crate) struct Caller {
    pub(crate) api_service: Arc<ApiService>,
    pub(crate) client: provider_client::Client,
    pub(crate) estimator: Mutex<Estimator>,
    pub(crate) calls_in_flight: CallsInFlight,
    pub(crate) sharing: Arc<Sharing>,
    pub(crate) options: ProxyOptions,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) live_keys: LiveKeys,
    pub(crate) model_lists: ModelLists,
    pub(crate) retry_budgets: RetryBudgets,
    /// The requests whose failure a circuit breaker has counted.
    pub(crate) failed_requests: Recent,
    /// The fields that Tollgate added and a server rejected for a model.
    pub(crate) rejected_fields: Recent,
    /// The failures of fallback providers that are in the log.
    pub(crate) logged_fallbacks: Recent,
    pub(crate) measurements: Measurements,
    pub(crate) pending_units: PendingUnits,
    /// The slots for calls that no client waits for.
    pub(crate) detached: Arc<Semaphore>,
    /// Cloned by each call until it ends.
    pub(crate) in_flight: Arc<()>,
    pub(crate) last_errors: LastErrors,
    pub(crate) histories: Histories,
    pub(crate) feedback: Feedback,
    pub(crate) tracker: Arc<Tracker>,
    /// Set when the node starts shutting down.
    pub(crate) stopping: watch::Sender<bool>,
    /// Cloned by each unsettled reservation, so that shutdown can wait for settlement.
    pub(crate) unsettled: Arc<()>,
    clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
}

impl Caller {
    pub(crate) fn new(
        api_service: Arc<ApiService>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        options: ProxyOptions,
    ) -> Result<Self, std::io::Error> {
        let node = || Arc::clone(api_service.node());
        Ok(Self {
            client: provider_client::client(Arc::clone(&api_service)).map_err(std::io::Error::other)?,
            estimator: Mutex::default(),
            calls_in_flight: CallsInFlight::default(),
            sharing: Sharing::start(node(), &*entropy, &options),
            ledger: Ledger::start(node(), Arc::clone(&clock), &*entropy, &options),
            live_keys: LiveKeys::default(),
            model_lists: ModelLists::default(),
            retry_budgets: RetryBudgets::default(),
            failed_requests: Recent::new(MEMORY),
            rejected_fields: Recent::new(MEMORY),
            logged_fallbacks: Recent::new(MEMORY),
            measurements: Measurements::default(),
            pending_units: PendingUnits::default(),
            detached: Arc::new(Semaphore::new(MAX_DETACHED)),
            in_flight: Arc::default(),
            last_errors: LastErrors::default(),
            histories: Histories::default(),
            feedback: Feedback::new(node()),
            tracker: Tracker::start(Arc::clone(&api_service), Arc::clone(&clock), options.records.clone()),
            stopping: watch::Sender::new(false),
            unsettled: Arc::default(),
            api_service,
            options,
            clock,
            entropy,
        })
    }

    /// Decrypts a provider's API key.
    pub(crate) fn open_key(&self, id: &str, provider: &Provider) -> Result<CallKey, CallError> {
        let open = |sealed| {
            self.api_service.secrets().open(sealed).map_err(|error| {
                tracing::error!(provider = %id, %error, "failed to decrypt provider API key or header");
                self.api_service.telemetry().llm_account(id, Some(AccountProblem::KeyUnreadable.name()));
                CallError::NeedsReconfiguration(id.to_owned())
            })
        };
        let headers = provider.sealed_headers.iter().map(|(name, sealed)| Ok((name.clone(), open(sealed)?)));
        let headers = headers.collect::<Result<_, CallError>>()?;
        Ok(CallKey { api_key: provider.api_key.as_ref().map(open).transpose()?, headers })
    }

    /// Returns the current time in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> i64 {
        self.clock.wall_ms()
    }
}
