//! State shared by all provider calls: the HTTP client, token estimates and retry budgets.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tollgate_gateway::Gateway;
use tollgate_llm::Estimator;
use tollgate_node::{Clock, Entropy};

use crate::budgets::Budgets;
use crate::feedback::Feedback;
use crate::histories::Histories;
use crate::options::ProxyOptions;
use crate::provider_client;
use crate::sharing::Sharing;
use crate::tracker::Tracker;
use crate::under_way::UnderWay;

/// Calls providers.
pub(crate) struct Caller {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) client: provider_client::Client,
    pub(crate) estimator: Arc<Mutex<Estimator>>,
    pub(crate) under_way: UnderWay,
    pub(crate) sharing: Arc<Sharing>,
    pub(crate) budgets: Budgets,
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
        gateway: Arc<Gateway>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        options: &ProxyOptions,
    ) -> Result<Self, std::io::Error> {
        let client = provider_client::client().map_err(std::io::Error::other)?;
        let sharing = Sharing::start(Arc::clone(gateway.node()), &*entropy, options);
        let (estimator, under_way, budgets) = (Arc::default(), UnderWay::default(), Budgets::default());
        let tracker = Tracker::start(Arc::clone(&gateway), Arc::clone(&clock), options.records.clone());
        let (histories, feedback) = (Histories::default(), Feedback::new(Arc::clone(gateway.node())));
        let (stopping, unsettled) = (watch::Sender::new(false), Arc::new(()));
        Ok(Self {
            gateway,
            client,
            estimator,
            under_way,
            sharing,
            budgets,
            histories,
            feedback,
            tracker,
            stopping,
            unsettled,
            clock,
            entropy,
        })
    }

    /// Returns the current time in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> i64 {
        self.clock.wall_ms()
    }
}
