//! Requires that tests check a node's responses against the OpenAPI document.

use crate::test_targets::files;

/// Tests whose requests go to other servers.
const EXEMPT: [&str; 6] = [
    "alerts/alertmanager.rs",
    "architecture/checked_responses.rs",
    "clients/layers.rs",
    "clients/main.rs",
    "deploy/prometheus.rs",
    "llm/llama_cpp.rs",
];

#[test]
fn requests_to_nodes_are_sent_with_the_check() {
    let sources = files(&crate::workspace().0.join("tests"), "rs");
    let unchecked = sources.into_iter().filter(|(_, text)| text.contains(".send()")).map(|(file, _)| file);
    let offenders: Vec<_> = unchecked.filter(|file| !EXEMPT.iter().any(|exempt| file.ends_with(exempt))).collect();
    assert!(offenders.is_empty(), "use `SendChecked::send_checked` instead of `send` in {offenders:?}");
}
