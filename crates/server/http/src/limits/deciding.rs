//! Parses, decides and renders acquire requests, for single requests, lists and binary frames.

use std::collections::VecDeque;

use axum::http::StatusCode;
use tollgate_api::{AcquireRequest, AcquireResult, Problem, frames};
use tollgate_api_service::{ApiService, MemoryExhausted, NotDecided, Outcome, Permissions, to_decide};
use tollgate_node::{Request, Verdict, VerdictView};

use crate::limits::plain::PlainRequests;
use crate::render::{ANSWER_BYTES, Renderer, write_compact_result};
use crate::respond::{JSON, acquire_problem, memory_exhausted};

/// The format of a request body and its response.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Format {
    /// `POST /v1/acquire`.
    Single,
    /// `POST /v1/acquire_many`.
    List,
    /// `POST /v1/pipeline`.
    Frame,
}

/// The context for handling one request body.
pub(crate) struct Exchange<'a> {
    pub(crate) api_service: &'a ApiService,
    pub(crate) permissions: &'a Permissions,
    pub(crate) format: Format,
    pub(crate) renderer: &'a mut Renderer,
}

impl Exchange<'_> {
    /// Decides a body with the fast parser. Returns `None`, without charging, if the body needs the full parser.
    pub(super) async fn decide_plain(&mut self, body: &[u8]) -> Option<()> {
        let mut plain = PlainRequests::new(self.permissions);
        match self.format {
            Format::Single => plain.read_one(body)?,
            Format::List => plain.read_list(body)?,
            Format::Frame => plain.read_frame(body)?,
        }
        let requests = plain.requests(|text| self.api_service.inline_limits_of_text(self.permissions, text))?;
        self.decide(&requests, VecDeque::new()).await;
        Some(())
    }

    /// Validates and decides a list of parsed and bound requests. An invalid request does not affect the others.
    pub(super) async fn decide_parsed(&mut self, parsed: Vec<Result<AcquireRequest<'_>, Problem>>) {
        let (mut valid, mut problems) = (Vec::with_capacity(parsed.len()), VecDeque::new());
        let convert = |request: &AcquireRequest<'_>| -> Result<_, NotDecided> {
            self.api_service.check(request.validate())?;
            self.api_service.inline_limits(self.permissions, request, None)
        };
        for (place, request) in parsed.into_iter().enumerate() {
            match request.and_then(|request| Ok((convert(&request).map_err(acquire_problem)?, request))) {
                Ok(request) => valid.push(request),
                Err(problem) => problems.push_back((place, problem)),
            }
        }
        let tenant = self.permissions.tenant();
        let requests: Vec<_> = valid.iter().map(|(inline, request)| to_decide(tenant, request, inline, None)).collect();
        self.decide(&requests, problems).await;
    }

    /// Decides the requests and writes their results, inserting `problems` at their original indexes.
    async fn decide(&mut self, requests: &[Request<'_>], mut problems: VecDeque<(usize, Problem)>) {
        let (opening, closing): (&[u8], &[u8]) = match self.format {
            Format::Single => (b"", b""),
            Format::List => (b"{\"results\":[", b"]}"),
            Format::Frame => (&[frames::VERSION], b""),
        };
        // A single request takes its buffers only when it is decided, so that it holds none while it waits.
        if self.format != Format::Single {
            self.renderer.borrow_buffers();
            let response = &mut self.renderer.response;
            response.reset(StatusCode::OK, if self.format == Format::Frame { frames::MEDIA_TYPE } else { JSON });
            response.body.reserve(ANSWER_BYTES * requests.len());
            response.body.extend_from_slice(opening);
        }

        let (api_service, permissions, mut place) = (self.api_service, self.permissions, 0);
        let mut render = |request: &Request<'_>, outcome: Outcome<'_>| {
            while let Some((_, problem)) = problems.pop_front_if(|(other, _)| *other == place) {
                self.write_problem(place, problem);
                place += 1;
            }
            match outcome {
                // Passing the verdict by value would cause a store-forwarding stall.
                Outcome::Direct(ref verdict) => self.write_direct(place, request, verdict),
                Outcome::Routed(decided) => self.write_routed(place, request, decided),
                Outcome::MemoryExhausted => self.write_problem(place, memory_exhausted(MemoryExhausted)),
            }
            place += 1;
        };
        api_service.acquire_each(permissions, requests, &mut render).await;
        problems.into_iter().for_each(|(place, problem)| self.write_problem(place, problem));
        self.renderer.response.body.extend_from_slice(closing);
    }

    /// Fills the response document from a verdict. Includes a reservation if it holds a permit, because the client must
    /// settle to release it.
    pub(super) fn describe(&mut self, verdict: &Verdict, request: &Request<'_>) {
        let reservation =
            verdict.holds_permit().then(|| self.api_service.node().recorded_reservation(verdict, request));
        self.renderer.describe_reserved(verdict, reservation);
    }

    #[inline]
    fn write_direct(&mut self, place: usize, request: &Request<'_>, verdict: &VerdictView<'_>) {
        let may_be_compact = self.format == Format::Frame && !request.is_peek();
        if !may_be_compact || write_compact_result(&mut self.renderer.response.body, verdict).is_none() {
            self.renderer.describe(verdict);
            self.write_document(place, request, verdict);
        }
    }

    fn write_routed(&mut self, place: usize, request: &Request<'_>, decided: Result<Verdict, NotDecided>) {
        match decided {
            Ok(verdict) => {
                self.describe(&verdict, request);
                verdict.view(|verdict| self.write_document(place, request, &verdict));
            }
            Err(error) => self.write_problem(place, acquire_problem(error)),
        }
    }

    fn write_document(&mut self, place: usize, request: &Request<'_>, verdict: &VerdictView<'_>) {
        if request.is_peek() {
            self.renderer.describe_usage();
        }
        let Renderer { response, document } = self.renderer;
        match self.format {
            Format::Single => self.renderer.respond(*verdict),
            Format::List => document.write_result_json(separated(&mut response.body, place)),
            Format::Frame => frames::write_answer(&mut response.body, document),
        }
    }

    fn write_problem(&mut self, place: usize, mut problem: Problem) {
        let response = &mut self.renderer.response;
        match self.format {
            Format::Single => *response = problem.into(),
            Format::List => {
                problem.field = problem.field.map(|field| format!("requests[{place}].{field}"));
                AcquireResult::from(problem).write_json(separated(&mut response.body, place));
            }
            Format::Frame => frames::write_result(&mut response.body, &Err(problem)),
        }
    }
}

/// Writes a comma before every JSON array item except the first.
fn separated(body: &mut Vec<u8>, place: usize) -> &mut Vec<u8> {
    if place > 0 {
        body.push(b',');
    }
    body
}
