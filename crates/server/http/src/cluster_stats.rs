//! Routes that report on the whole cluster from any node.
//!
//! A request surveys all members, and the rendered response is cached for about a second. Without requests, nothing is
//! gathered.

pub(crate) mod busiest_counters;
pub(crate) mod history;
pub(crate) mod lanes;
mod merge;
mod node_report;
pub(crate) mod overview;
pub(crate) mod shared;

use std::sync::Arc;

use tollgate_doctor::{PROXIES_TOPIC, REJECTIONS_TOPIC, USED_LIMITS_TOPIC};
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::encode;

use node_report::NodeReport;
use shared::ClusterStats;

/// Builds this node's reply to a survey request.
type Reporter = fn(&LlmProxy, &[u8], &'static str) -> Option<Vec<u8>>;

/// Starts replying to the members' surveys, and returns the state of the routes. `scheme` is that of this node's URL.
pub(crate) fn start(llm: &Arc<LlmProxy>, scheme: &'static str) -> ClusterStats {
    let reporters: [(_, Reporter); 8] = [
        (node_report::TOPIC, |llm, _, scheme| Some(encode(&NodeReport::of(llm.api_service(), scheme)))),
        (history::TOPIC, |llm, request, _| history::report(llm.api_service(), request)),
        (lanes::TOPIC, |llm, _, _| Some(lanes::report(llm.api_service()))),
        (busiest_counters::TOPIC, |llm, _, _| Some(encode(&llm.api_service().telemetry().counter_traffic().report()))),
        (crate::llm::stats::TOPIC, |llm, _, _| crate::llm::stats::report(llm)),
        (PROXIES_TOPIC, |llm, _, _| serde_json::to_vec(&llm.api_service().telemetry().client_addresses().facts()).ok()),
        (REJECTIONS_TOPIC, |llm, _, _| {
            serde_json::to_vec(&llm.api_service().telemetry().rejected_commands().facts()).ok()
        }),
        (USED_LIMITS_TOPIC, |llm, _, _| {
            let api_service = llm.api_service();
            serde_json::to_vec(&api_service.telemetry().used_limits(&api_service.node().limits())).ok()
        }),
    ];
    for (topic, report) in reporters {
        let proxy = Arc::downgrade(llm);
        llm.api_service().telemetry().survey().serve(topic, move |request| report(&*proxy.upgrade()?, request, scheme));
    }
    ClusterStats::new(Arc::clone(llm.api_service()), scheme)
}
