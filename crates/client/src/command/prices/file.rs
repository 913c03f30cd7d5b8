//! Parses the file of `prices import`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::{Map, Value as Json};
use tollgate_api::{FieldError, PriceDocument, PriceList, Problem};
use tollgate_yaml::{Node, SourceError, Value};

use super::litellm;
use crate::Error;
use crate::command::{Failure, limit_file};

/// Prices by model name or pattern.
pub(super) type Prices = BTreeMap<String, PriceDocument>;

const FORMATS: &str = "use YAML or JSON such as `gpt-7: {input: 2.5, output: 10}`, the output of \
                       `tollgate prices list --json`, or LiteLLM's model_prices_and_context_window.json";

/// A file of prices.
pub(super) struct PriceFile {
    name: String,
    pub(super) content: Content,
}

/// The supported formats.
pub(super) enum Content {
    /// A provider's `prices`, as in the configuration, and where each was written.
    Own(Prices, Node),
    /// The output of `tollgate prices list --json`.
    Listed(PriceList),
    /// LiteLLM's entries by model.
    LiteLlm(Map<String, Json>),
}

impl PriceFile {
    /// Reads a file, or standard input for `-`.
    pub(super) fn read(file: &str) -> Result<Self, Failure> {
        let text =
            limit_file::read_text(file).map_err(|source| Failure::Unreadable { file: file.to_owned(), source })?;
        let name = if file == limit_file::STANDARD_INPUT { "<stdin>" } else { file };
        Ok(Self { name: name.to_owned(), content: parse(name, &text)? })
    }

    /// Creates an error about the file as a whole.
    pub(super) fn failure(&self, problem: String) -> Failure {
        Failure::NotPrices { file: self.name.clone(), problem }
    }

    /// Names the file, and if possible the line, in a node's rejection of a price.
    pub(super) fn locate(&self, error: Error) -> Failure {
        let Error::Refused(Problem { status: 400, field: Some(field), detail, .. }) = &error else {
            return error.into();
        };
        let model = field.strip_prefix("prices.").unwrap_or_default();
        let is_entry =
            |name: &str| model.strip_prefix(name).is_some_and(|rest| !rest.trim_start_matches('.').contains('.'));
        let place = match &self.content {
            Content::Own(_, Node { value: Value::Map(entries), .. }) => {
                entries.iter().filter(|(name, _)| is_entry(name)).max_by_key(|(name, _)| name.len())
            }
            Content::Own(..) | Content::Listed(_) | Content::LiteLlm(_) => None,
        };
        let file = place.map_or_else(|| self.name.clone(), |(_, node)| node.place.to_string());
        Failure::NotPrices { file, problem: detail.clone() }
    }
}

fn parse(name: &str, text: &str) -> Result<Content, Failure> {
    // These files are too large for the YAML parser.
    let whole = |problem| Failure::NotPrices { file: name.to_owned(), problem };
    match serde_json::from_str::<Map<String, Json>>(text) {
        Ok(entries) if litellm::is_table(&entries) => return Ok(Content::LiteLlm(entries)),
        Ok(entries) if entries.contains_key("overrides") => {
            return serde_json::from_str(text).map(Content::Listed).map_err(|error| whole(error.to_string()));
        }
        Err(error) if text.contains(litellm::PROVIDER_FIELD) => return Err(whole(format!("invalid JSON: {error}"))),
        Ok(_) | Err(_) => {}
    }
    own(name, text).map_err(|SourceError { place, problem }| Failure::NotPrices { file: place.to_string(), problem })
}

fn own(name: &str, text: &str) -> Result<Content, SourceError> {
    let mut tree = tollgate_yaml::read_file(&Arc::new(PathBuf::from(name)), text)?;
    if matches!(&tree.value, Value::Map(entries) if entries.len() == 1)
        && let Some(prices) = tree.take(&["prices"])
    {
        tree = prices;
    }
    if tree.get("providers").is_some() || tree.get("prices").is_some() {
        return Err(
            tree.locate(FieldError::new("", "has other settings; copy one provider's `prices` to a file of their own"))
        );
    }
    if !matches!(&tree.value, Value::Map(entries) if !entries.is_empty()) {
        return Err(tree.locate(FieldError::new("", format!("has no prices by model; {FORMATS}"))));
    }
    Ok(Content::Own(tree.read()?, tree))
}
