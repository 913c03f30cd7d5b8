//! Records the layers that a request has passed, so that stacked layers do not repeat each other's work.

use std::collections::BTreeMap;
use std::sync::Arc;

use tollgate_api::AcquireRequest;

use crate::gate::{Admission, Gate};

/// A request extension with the layers that admitted the request, outermost first.
#[derive(Clone, Default)]
pub(crate) struct OuterLayers(Vec<Passed>);

#[derive(Clone)]
struct Passed {
    gate: Arc<Gate>,
    /// `None` if the layer exempted the request.
    request: Option<Arc<AcquireRequest<'static>>>,
    is_charged: bool,
}

impl OuterLayers {
    pub(crate) fn push(&mut self, gate: &Arc<Gate>, admission: &Admission) {
        let (gate, request) = (Arc::clone(gate), admission.request.clone());
        self.0.push(Passed { gate, request, is_charged: admission.pass.is_charged });
    }

    /// Returns whether an unmodified clone of a layer has decided the same request.
    pub(crate) fn include(&self, gate: &Gate, request: &AcquireRequest<'_>) -> bool {
        self.0.iter().any(|outer| std::ptr::eq(&*outer.gate, gate) && outer.covers(request))
    }

    /// Returns whether an outer layer reports the outcome to the breaker of the same endpoint.
    pub(crate) fn report(&self, request: &AcquireRequest<'_>) -> bool {
        self.0.iter().any(|outer| outer.gate.reports_errors && outer.for_endpoint(request).is_some())
    }

    /// Adapts the request of an inner layer. Its inline limits count a unit of their own. This separates their buckets
    /// from those of outer layers, and lets the request charge them without charging the configured limits again.
    pub(crate) fn nest(&self, request: &mut AcquireRequest<'_>) {
        if self.0.is_empty() {
            return;
        }
        if self.0.iter().any(|outer| outer.is_charged && outer.covers(request)) {
            request.cost = 0;
        }
        if request.limit.is_some() {
            let unit = format!("layer.{}", self.0.len());
            for limit in request.limit.as_deref_mut().into_iter().chain(&mut request.limits) {
                limit.unit = Some(unit.clone());
            }
            request.costs = BTreeMap::from([(unit, 1)]).into();
        }
    }
}

impl Passed {
    fn for_endpoint(&self, inner: &AcquireRequest<'_>) -> Option<&AcquireRequest<'static>> {
        self.request.as_deref().filter(|outer| outer.prefix == inner.prefix && outer.endpoint == inner.endpoint)
    }

    /// Returns whether this layer's request matched every configured limit that `inner` matches.
    fn covers(&self, inner: &AcquireRequest<'_>) -> bool {
        self.for_endpoint(inner)
            .is_some_and(|outer| inner.labels.iter().all(|(name, value)| outer.labels.get(name) == Some(&**value)))
    }
}
