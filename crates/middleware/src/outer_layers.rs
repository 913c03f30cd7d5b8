//! Records the layers that a request has passed, so that stacked layers do not repeat each other's work.

use std::sync::Arc;

use tollgate_api::AcquireRequest;

use crate::gate::{Admission, Gate};
use crate::inline_limits::InlineLimits;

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

    /// Returns whether an outer layer has charged every configured limit that the request matches.
    pub(crate) fn have_charged(&self, request: &AcquireRequest<'_>) -> bool {
        self.0.iter().any(|outer| outer.is_charged && outer.covers(request))
    }

    /// The limits that the layers with a prefix declare, whether or not they apply to this request.
    pub(crate) fn limits(&self, prefix: &str) -> Vec<&InlineLimits> {
        self.0.iter().filter(|outer| outer.gate.prefix == prefix).map(|outer| &outer.gate.inline_limits).collect()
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
