//! Dispatches authorized fast path requests to the same handlers that the router uses.

use std::sync::Arc;

use axum::extract::{Extension, RawQuery, State};
use axum::http::StatusCode;
use bytes::Bytes;
use futures::FutureExt;
use tollgate_api_service::{Caller, Permissions};
use tollgate_llm::Operation;
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::acting_for;

use crate::body::Raw;
use crate::conn::fast_head::{Call, Head, MAX_HEADERS};
use crate::conn::output::OtherBody;
use crate::limits::deciding::Exchange;
use crate::limits::{acquire, batches, counters, settle};
use crate::llm::calls;
use crate::render::Renderer;
use crate::respond::{FullResponse, ProblemResponse};

/// A call whose body has arrived.
pub(super) struct FastCall<'a> {
    pub(super) llm: &'a LlmProxy,
    pub(super) permissions: &'a Permissions,
    pub(super) caller: Caller<'a>,
    pub(super) head: &'a Head,
    pub(super) received: &'a [u8],
}

impl FastCall<'_> {
    /// Runs the handler and writes its response to `renderer`.
    pub(super) async fn respond(&self, renderer: &mut Renderer) -> OtherBody {
        let (api_service, permissions, body) =
            (self.llm.api_service(), self.permissions, &self.received[self.head.body.clone()]);
        let (state, extension, raw) = (
            || State(Arc::clone(api_service)),
            || Extension(permissions.clone()),
            || Raw(Bytes::copy_from_slice(body)),
        );
        let either = |result: Result<_, ProblemResponse>| result.unwrap_or_else(|problem| problem.0.into());
        let handler = match self.head.call {
            Call::Requests(format) => {
                acquire::answer(Exchange { api_service, permissions, format, renderer }, body).await;
                return None;
            }
            Call::Llm(operation) => {
                return acting_for(
                    permissions.author(self.caller),
                    self.call_provider(operation, body, &mut renderer.response).boxed(),
                )
                .await;
            }
            Call::ForwardAuth => unreachable!("forward auth has its own authorization"),
            Call::AcquireBatch => batches::acquire(state(), extension(), raw()).boxed(),
            Call::Report => batches::report(state(), extension(), RawQuery(None), raw()).boxed(),
            Call::Reserve => settle::reserve(state(), extension(), raw()).map(either).boxed(),
            Call::Settle => settle::settle(state(), raw()).map(either).boxed(),
            Call::Counters => counters::post(state(), extension(), raw()).map(either).boxed(),
        };
        renderer.response = acting_for(permissions.author(self.caller), handler).await;
        None
    }

    async fn call_provider(&self, operation: Operation, body: &[u8], response: &mut FullResponse) -> OtherBody {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        httparse::Request::new(&mut headers).parse(self.received).expect("the head was parsed before");
        let header = |name: &str| Some(headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?.value);
        let client_response = match calls::call(self.llm, self.permissions, operation, None, &header, body).await {
            Ok(client_response) => client_response,
            Err(rejection) => {
                *response = rejection;
                return None;
            }
        };

        response.reset(
            StatusCode::from_u16(client_response.status).unwrap_or(StatusCode::BAD_GATEWAY),
            client_response.content_type,
        );
        calls::response_headers(&client_response.headers)
            .for_each(|(name, value)| response.header(name).push_str(value));
        Some(client_response.body)
    }
}
