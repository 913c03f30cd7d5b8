//! Type-erased handlers, so that axum's routing is compiled once and not for each route.
//!
//! axum wraps a handler in some twenty generic types. For each of them the compiler proves again that the handler's
//! future, and so the whole node, is `Send`. With over a hundred handlers, that took longer than the rest of the crate.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures::future::BoxFuture;
use tollgate_api_service::ApiService;

/// Any handler, behind a function pointer. axum boxes the future of every handler, so this allocates nothing more.
#[derive(Clone, Copy)]
pub(crate) struct ErasedHandler(pub(crate) fn(Request, Arc<ApiService>) -> BoxFuture<'static, Response>);

impl Handler<(), Arc<ApiService>> for ErasedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, api_service: Arc<ApiService>) -> Self::Future {
        (self.0)(request, api_service)
    }
}

/// The [`ErasedHandler`] of a handler function.
macro_rules! erased {
    ($handler:expr) => {
        $crate::erased::ErasedHandler(|request, api_service| {
            axum::handler::Handler::call($handler, request, api_service)
        })
    };
}

/// Defines a table of routes that are part of the OpenAPI document.
///
/// Each handler needs a `utoipa::path` attribute with the same method and path. Only tests compile those attributes.
macro_rules! documented {
    ($(#[$attribute:meta])* $table:ident { $($method:ident $path:literal => $module:ident::$handler:ident,)+ }) => {
        $(#[$attribute])*
        pub(crate) struct $table;

        impl $table {
            fn add_to(router: Router<Arc<ApiService>>) -> Router<Arc<ApiService>> {
                router$(.route($path, axum::routing::$method($crate::erased::erased!($module::$handler))))+
            }

            /// The method and path of each route, and the description of its handler.
            #[cfg(test)]
            pub(crate) fn descriptions() -> Vec<(&'static str, &'static str, utoipa::openapi::OpenApi)> {
                vec![$({
                    // utoipa finds the description by the handler's name, and would turn a module into a tag.
                    use $module::*;
                    #[derive(utoipa::OpenApi)]
                    #[openapi(paths($handler))]
                    struct Description;
                    (stringify!($method), $path, <Description as utoipa::OpenApi>::openapi())
                }),+]
            }
        }
    };
}

pub(crate) use {documented, erased};
