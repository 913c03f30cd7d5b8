//! Handlers of one type, so that axum's routing is compiled once and not for each route.
//!
//! axum wraps a handler in some twenty generic types. For each of them the compiler proves again that the handler's
//! future, and so the whole node, is `Send`. With over a hundred handlers, that took longer than the rest of the crate.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures::future::BoxFuture;
use tollgate_gateway::Gateway;

/// Any handler, behind a function pointer. axum boxes the future of every handler, so this allocates nothing more.
#[derive(Clone, Copy)]
pub(crate) struct ErasedHandler(pub(crate) fn(Request, Arc<Gateway>) -> BoxFuture<'static, Response>);

impl Handler<(), Arc<Gateway>> for ErasedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, gateway: Arc<Gateway>) -> Self::Future {
        (self.0)(request, gateway)
    }
}

/// The [`ErasedHandler`] of a handler function.
macro_rules! erased {
    ($handler:expr) => {
        $crate::erased::ErasedHandler(|request, gateway| axum::handler::Handler::call($handler, request, gateway))
    };
}

/// [`utoipa_axum::routes`] with erased handlers. The handlers are of one module and one path.
macro_rules! documented {
    ($module:ident: $($handler:ident),+) => {{
        // Imports the OpenAPI description of each handler, which utoipa finds by the handler's name.
        use $module::*;
        $(let $handler = $crate::erased::erased!($module::$handler);)+
        utoipa_axum::routes!($($handler),+)
    }};
}

pub(crate) use {documented, erased};
