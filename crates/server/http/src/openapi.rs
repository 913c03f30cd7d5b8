//! Generates `openapi.json` from the tables of routes.
//!
//! A node serves the committed file, so that a build of the binary compiles neither utoipa nor the schemas.

use tollgate_api::Problem;
use utoipa::OpenApi as _;
use utoipa::openapi::{Content, OpenApi, Ref, RefOr, Response};

use crate::jobs::Jobs;
use crate::routes::{DOCUMENT, Decisions, Management};
use crate::stale_reads;

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Tollgate",
        description = "A clustered rate limiter that decides from memory and keeps its limits through crashes and failovers. \
                   Durations are whole milliseconds, rounded up. Errors are application/problem+json (RFC 9457). \
                   Calls to AI providers below /openai/v1 and /anthropic/v1 have the providers' own forms, errors among them.",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    components(schemas(Problem))
)]
struct Document;

#[test]
fn the_committed_document_is_current() {
    let generated = generate();
    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
        return std::fs::write(file, generated).expect("the file is writable");
    }
    assert!(generated == DOCUMENT, "openapi.json is out of date: run `cargo xtask openapi`");
}

fn generate() -> String {
    let mut document = Document::openapi();
    let tables = [Jobs::descriptions(), Decisions::descriptions(), Management::descriptions()];
    for (method, path, description) in tables.into_iter().flatten() {
        let paths = serde_json::to_value(&description.paths).expect("paths are JSON");
        assert!(paths[path][method].is_object(), "the handler of {method} {path} describes another route");
        document.merge(description);
    }

    name_operations(&mut document);
    add_stale_reads(&mut document);
    add_problems(&mut document);
    document.to_pretty_json().expect("the document is JSON")
}

/// Names each operation after its method and path, such as `get_limits_by_name`. The default is the handler's name, which is not unique, and
/// client generators reject such a document.
fn name_operations(document: &mut OpenApi) {
    for (path, item) in &mut document.paths.paths {
        let name = path.trim_start_matches("/v1").replace('/', "_").replace('{', "by_").replace('}', "");
        let operations = [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
        for (method, operation) in ["get", "put", "post", "patch", "delete"].into_iter().zip(operations) {
            if let Some(operation) = operation {
                operation.operation_id = Some(format!("{method}{name}"));
                // utoipa gives an operation without tags an empty list.
                operation.tags.take_if(|tags| tags.is_empty());
            }
        }
    }
}

/// Adds the 503 of the reads that need a quorum.
fn add_stale_reads(document: &mut OpenApi) {
    let paths = document.paths.paths.iter_mut().filter(|(path, _)| stale_reads::is_rejected(path));
    for operation in paths.filter_map(|(_, item)| item.get.as_mut()) {
        let response = Response::new("This node has no quorum. `Cache-Control: max-stale` reads its stale copy");
        operation.responses.responses.insert("503".to_owned(), response.into());
    }
}

/// Gives every error the body that it has: a problem document, where the call names no other.
fn add_problems(document: &mut OpenApi) {
    for path in document.paths.paths.values_mut() {
        let operations = [&mut path.get, &mut path.put, &mut path.post, &mut path.patch, &mut path.delete];
        let responses = operations.into_iter().flatten().flat_map(|operation| &mut operation.responses.responses);
        for (status, response) in responses {
            // Errors that declare no body of their own answer with a problem document (RFC 9457).
            if let RefOr::T(response) = response
                && status.starts_with(['4', '5'])
                && response.content.is_empty()
            {
                let problem = Content::new(Some(Ref::from_schema_name("Problem")));
                response.content.insert(Problem::MEDIA_TYPE.to_owned(), RefOr::T(problem));
            }
        }
    }
}
