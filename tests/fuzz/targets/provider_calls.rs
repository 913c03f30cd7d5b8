//! Fuzzes the parsing and translation of LLM requests, provider responses and provider configurations.
#![no_main]

use serde_json::from_slice;
use tollgate_api::{ProviderDocument, RouteDocument};
use tollgate_config::{document_from_provider, document_from_route, provider_from_document, route_from_document};
use tollgate_llm::{
    BatchResult, RemoteBatch, CallBody, EventMeter, EventSplitter, Operation, ProviderError, ProviderKind, StreamTranslator, WireForm,
    retry_after, translate_request, translate_response, usage_of_answer,
};

const OPERATIONS: [Operation; 3] = [Operation::ChatCompletions, Operation::Responses, Operation::Messages];

const MULTIPART: &str = "multipart/form-data; boundary=b";
const FILE_HEAD: &[u8] = b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n";

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    check_request(bytes);
    check_multipart(bytes);
    check_multipart(&[FILE_HEAD, bytes, b"\r\n--b--\r\n"].concat());
    check_response(bytes);
    check_stream(bytes);
    check_translation(bytes);
    check_documents(bytes);
});

/// A forwarded request names the provider's model and keeps its output cap.
fn check_request(bytes: &[u8]) {
    let Ok(call) = CallBody::parse(bytes) else { return };
    assert!(call.text_bytes() <= bytes.len());
    for operation in OPERATIONS {
        let forwarded = CallBody::parse(&call.for_provider(operation, "own", true)).expect("an object");
        assert_eq!(forwarded.model().as_deref(), Ok("own"));
        assert_eq!(forwarded.max_output(operation), call.max_output(operation));
    }
}

/// A forwarded form names the provider's model and keeps its files.
fn check_multipart(bytes: &[u8]) {
    let Ok(call) = CallBody::parse_as(MULTIPART, bytes) else { return };
    let parts = call.form_for_provider("own").expect("a form");
    let (texts, files) = parts.split_at(parts.len() - call.files().count());
    assert!(texts.iter().filter(|part| part.name == "model").map(|part| &part.content[..]).eq([b"own"]));
    assert!(files.iter().map(|part| &part.content[..]).eq(call.files()));
}

/// Any body parses as an error with an error status and a bounded message.
fn check_response(bytes: &[u8]) {
    let _ = (usage_of_answer(bytes), BatchResult::parse(bytes));
    if let Ok(document) = from_slice(bytes) {
        drop([WireForm::OpenAi, WireForm::Anthropic].map(|form| RemoteBatch::parse(form, &document)));
    }
    for error in [ProviderError::of_response(400, bytes), ProviderError::of_event(bytes)] {
        assert!((400..600).contains(&error.status) && error.message.len() <= 4_096);
        error.rejects_field("stream_options");
    }
    if let Ok(text) = str::from_utf8(bytes) {
        retry_after(|_| Some(text), 0);
    }
}

/// Splitting a stream into events loses no bytes.
fn check_stream(bytes: &[u8]) {
    for operation in OPERATIONS {
        let mut meter = EventMeter::new(operation, 1, true);
        let (mut splitter, mut events) = (EventSplitter::default(), Vec::new());
        for part in bytes.chunks(7) {
            splitter.push(part);
            while let Some(event) = splitter.next_event() {
                meter.read(&event);
                events.extend_from_slice(&event);
            }
        }
        events.extend_from_slice(&splitter.rest());
        assert_eq!(events, bytes);
        if let Some(usage) = meter.usage() {
            assert!(usage.cached_input <= usage.input);
        }
    }
}

/// A translated body is a JSON object, and a translated stream consists of complete events.
fn check_translation(bytes: &[u8]) {
    for (form, provider) in [(WireForm::OpenAi, ProviderKind::Anthropic), (WireForm::Anthropic, ProviderKind::OpenAi)] {
        for body in [translate_request(form, bytes, provider), translate_response(form, bytes, 0)].iter().flatten() {
            assert!(CallBody::parse(body).is_ok());
        }

        let (mut translator, mut output) = (StreamTranslator::new(form, true, 0), Vec::new());
        let mut events = bytes.split(|byte| *byte == b'\n').map(|line| [b"data: ", line, b"\n\n"].concat());
        if events.all(|event| translator.event(&event, &mut output).is_ok()) {
            translator.finish(&mut output);
        }
        assert!(output.is_empty() || output.ends_with(b"\n\n"));
    }
}

/// An accepted provider or route survives a round trip through its document.
fn check_documents(bytes: &[u8]) {
    if let Ok(document) = from_slice::<ProviderDocument>(bytes)
        && let Ok((id, provider)) = provider_from_document(&document)
    {
        let shown = document_from_provider(&id, &provider);
        assert_eq!(provider_from_document(&shown).as_ref(), Ok(&(id, provider)));
    }
    if let Ok(document) = from_slice::<RouteDocument>(bytes)
        && let Ok((name, route)) = route_from_document(&document)
    {
        assert_eq!(route_from_document(&document_from_route(&name, &route)).as_ref(), Ok(&(name, route)));
    }
}
