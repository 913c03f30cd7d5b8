//! Fuzzes the parsing of LLM requests, provider responses and provider configurations.
#![no_main]

use serde_json::from_slice;
use tollgate_api::{ProviderDocument, RouteDocument};
use tollgate_config::{document_from_provider, document_from_route, provider_from_document, route_from_document};
use tollgate_llm::{CallBody, EventMeter, EventSplitter, Operation, retry_after, usage_of_answer};

const OPERATIONS: [Operation; 3] = [Operation::ChatCompletions, Operation::Responses, Operation::Messages];

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // What is passed on names the provider's model, and can be read again.
    if let Ok(call) = CallBody::parse(bytes) {
        assert!(call.text_bytes() <= bytes.len());
        for operation in OPERATIONS {
            let passed_on = CallBody::parse(&call.for_provider(operation, "own")).expect("it is an object");
            assert_eq!(passed_on.model().as_deref(), Ok("own"));
            assert_eq!(passed_on.max_output(), call.max_output());
        }
    }
    let _ = usage_of_answer(bytes);

    // Events are the same however a stream is cut.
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
    if let Ok(text) = str::from_utf8(bytes) {
        retry_after(|_| Some(text), 0);
    }

    // A provider or route that is taken can be shown, and is then taken as the same.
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
});
