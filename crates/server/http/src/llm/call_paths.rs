//! The paths of the providers' APIs, including those that Azure's clients use.

use tollgate_llm::{Operation, WireForm};

/// The path prefixes of the OpenAI format. Azure's clients omit the version.
pub(super) const OPENAI_ROOTS: [&str; 2] = ["/openai/v1/", "/openai/"];

/// The prefix of Azure's paths that name the model.
pub(super) const DEPLOYMENTS: &str = "/openai/deployments/";

/// Returns the prefixes that [`Operation::path`] is relative to, longest first.
pub(super) fn roots(form: WireForm) -> &'static [&'static str] {
    match form {
        WireForm::OpenAi => &OPENAI_ROOTS,
        WireForm::Anthropic => &["/anthropic/"],
    }
}

/// Splits a path into its API format and the part below the format's root.
pub(super) fn split(path: &str) -> Option<(WireForm, &str)> {
    let below = |form| Some((form, roots(form).iter().find_map(|root| path.strip_prefix(root))?));
    below(WireForm::OpenAi).or_else(|| below(WireForm::Anthropic))
}

/// Returns the operation of a path that does not name the model.
pub(crate) fn operation_of(path: &str) -> Option<Operation> {
    let wanted = split(path)?;
    Operation::ALL.into_iter().find(|operation| (operation.form(), operation.path()) == wanted)
}

/// Returns the base URL's path that a client has omitted or mistyped, if `path` is otherwise a provider's endpoint.
pub(crate) fn missing_root(path: &str) -> Option<&'static str> {
    let rest = path.strip_prefix("/v1").unwrap_or(path).strip_prefix('/')?;
    if ["/v1/messages", "/anthropic/messages", "/anthropic/v1/v1/messages"].contains(&path) {
        return Some("/anthropic (or /anthropic/v1 if your client omits the version)");
    }
    let is_endpoint = |operation: Operation| operation.form() == WireForm::OpenAi && operation.path() == rest;
    (rest == "models" || Operation::ALL.into_iter().any(is_endpoint)).then_some("/openai/v1")
}

/// Returns the percent-encoded model and the operation of a deployment's path. The model may contain slashes.
pub(crate) fn deployment_of(path: &str) -> Option<(&str, Operation)> {
    let rest = path.strip_prefix(DEPLOYMENTS)?;
    let operations = Operation::ALL.into_iter().filter(|operation| operation.form() == WireForm::OpenAi);
    let found =
        operations.filter_map(|operation| Some((rest.strip_suffix(operation.path())?.strip_suffix('/')?, operation)));
    found.min_by_key(|(model, _)| model.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_path_names_the_model_and_the_operation() {
        for (rest, expected) in [
            ("a/b/chat/completions", Some(("a/b", Operation::ChatCompletions))),
            ("chat/completions", Some(("chat", Operation::Completions))),
            ("a/v1/messages", None),
            ("embeddings", None),
        ] {
            assert_eq!(deployment_of(&format!("{DEPLOYMENTS}{rest}")), expected, "{rest}");
        }
    }
}
