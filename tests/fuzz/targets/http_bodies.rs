//! Fuzzes the parsing of HTTP API bodies, and of credentials in headers.
#![no_main]

use serde_json::from_slice;
use tollgate_api::{
    AcquireBatchRequest, AcquireManyRequest, AcquireRequest, AddNodeRequest, LimitDocument, ReportRequest,
    ReserveRequest, SettleRequest, SilenceRequest, TokenRequest, frames, parse_json,
};
use tollgate_auth::{Credential, TokenKey, Tokens};
use tollgate_config::{document_from_limit, limit_from_document};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(request) = parse_json::<AcquireRequest<'_>>(bytes) {
        drop(request.validate());
    }
    drop(frames::read_requests(bytes));
    drop(frames::read_results(bytes));
    drop(parse_json::<AcquireManyRequest<'_>>(bytes));
    if let Ok(request) = parse_json::<AcquireBatchRequest<'_>>(bytes) {
        drop(request.validate());
    }
    if let Ok(request) = parse_json::<ReserveRequest<'_>>(bytes) {
        drop(request.into_acquire());
    }
    if let Ok(request) = parse_json::<SettleRequest>(bytes) {
        drop(request.validate());
    }
    if let Ok(request) = from_slice::<TokenRequest>(bytes) {
        drop(request.validate());
    }
    if let Ok(request) = from_slice::<AddNodeRequest>(bytes) {
        drop(request.validate());
    }
    drop(from_slice::<ReportRequest>(bytes));
    drop(from_slice::<SilenceRequest>(bytes));

    // A limit that is taken can be shown, and is then taken as the same.
    if let Ok(document) = from_slice::<LimitDocument>(bytes)
        && let Ok(limit) = limit_from_document(&document)
    {
        assert_eq!(limit_from_document(&document_from_limit(&limit)).as_ref(), Ok(&limit));
    }
    if let Ok(text) = str::from_utf8(bytes) {
        let _ = Credential::parse(text);
        let _ = Tokens::default().judge(text, &TokenKey::new(&[0; 32]), 0);
    }
});
