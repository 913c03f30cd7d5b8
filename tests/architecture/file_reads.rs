//! Requires that the product decodes users' files with `tollgate_text`.

use quote::ToTokens;

use crate::source::Module;
use crate::test_targets::files;

/// Calls that read a file or standard input.
const READS: [&str; 7] =
    ["fs::read(", "fs::read)", "fs::read_to_string", "File::open", "stdin()", "pem_file", ".read(true)"];

/// Crates and modules that may read without the decoder.
const EXEMPT: &[&str] = &[
    // The decoder, and tools that are not part of the product.
    "text",
    "bench",
    "test-support",
    "xtask",
    // Uploads a batch file unchanged, for the server to decode.
    "client::command::jobs::input",
    // These read only files that Tollgate or the kernel wrote.
    "atomic-file",
    "client::command::backup_files",
    "client::command::full_backup::destination",
    "daemon::audit_file",
    "daemon::config_review",
    "daemon::copied_data",
    "daemon::lost_member",
    "daemon::lost_peers",
    "daemon::memory",
    "daemon::offline::backup_directory",
    "daemon::offline::owner",
    "daemon::successors",
    "daemon::trust",
    "llm-proxy::journal",
    "llm-proxy::ledger_file",
    "storage",
    "system::environment",
    "telemetry::analytics::archive",
    "telemetry::process",
    "telemetry::traffic_file",
];

fn reads(code: &str) -> bool {
    READS.iter().any(|call| code.contains(call))
}

fn bypasses_decoder(module: &Module) -> bool {
    let code: String = module.items.iter().map(|item| item.to_token_stream().to_string().replace(' ', "")).collect();
    code.contains("fs::read_to_string") || (reads(&code) && !code.contains("tollgate_text::"))
}

#[test]
fn files_are_read_through_the_decoder() {
    let (root, packages) = crate::workspace();
    let mut offenders = Vec::new();
    for package in
        packages.iter().filter(|package| package.folder.starts_with("crates") && !EXEMPT.contains(&&*package.name))
    {
        let sources = root.join(&package.folder).join("src");
        for (file, text) in files(&sources, "rs") {
            let path = file.strip_prefix(&sources).expect("it is a source").with_extension("");
            let is_test = path.iter().any(|part| part == "tests");
            // Parsing is slow, so search the text first.
            if !is_test && reads(&text) && bypasses_decoder(&Module::of_text("", &text)) {
                offenders.push(format!("{}::{}", package.name, path.to_string_lossy().replace('/', "::")));
            }
        }
    }
    offenders.retain(|module| !EXEMPT.contains(&module.as_str()));
    assert!(offenders.is_empty(), "use tollgate_text in these modules, or add them to EXEMPT: {offenders:?}");
}

#[test]
fn an_undecoded_read_is_detected() {
    let check = |body: &str| bypasses_decoder(&Module::of_text("", &format!("fn load() {{ {body} }}")));
    assert!(check("parse(std::fs::read(path))"));
    assert!(check("tollgate_text::read(first); fs::read_to_string(second)"));
    assert!(!check("tollgate_text::decode(&fs::read(path)?)"));
}
