//! The built-in price table, `prices.txt`, and the rules that match a model name to a row.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use tollgate_limiter::Pattern;

use crate::ProviderKind::{self, Anthropic, AzureOpenAi, DeepSeek, Gemini, OpenAi, OpenAiCompatible};
use crate::images::ImagePricing;
use crate::model_spec::MILLION;
use crate::{ModelSpec, PriceOverride};

/// The day on which the built-in prices were compiled.
pub const PRICES_DATE: &str = "2027-01-05";

type Row = (&'static str, &'static ModelSpec);

/// The rows of one kind of provider.
struct Section {
    kind: ProviderKind,
    rows: BTreeMap<&'static str, ModelSpec>,
    /// The rules for models without a row, with the length of their pattern.
    families: Vec<(Pattern, usize, ModelSpec)>,
}

static TABLE: LazyLock<Vec<Section>> = LazyLock::new(|| parse(include_str!("prices.txt")));

/// Iterates over the built-in table. Azure OpenAI has rows only for models that differ from OpenAI's.
pub fn built_in_prices() -> impl Iterator<Item = (ProviderKind, &'static str, PriceOverride)> {
    TABLE.iter().flat_map(|Section { kind, rows, .. }| rows.iter().map(|(name, spec)| (*kind, *name, spec.prices)))
}

impl ProviderKind {
    /// Returns whether a model has built-in prices at this kind of provider.
    pub fn has_built_in(self, model: &str) -> bool {
        row(self, model).is_some()
    }

    /// Returns whether the built-in table, or the name of its family, attributes a model to this kind of provider.
    pub fn sells(self, model: &str) -> bool {
        let is_of_family = match self {
            OpenAi | AzureOpenAi => model.starts_with("gpt-") && !model.starts_with("gpt-oss"),
            Anthropic => model.starts_with("claude-"),
            Gemini => model.starts_with("gemini-"),
            DeepSeek => false,
            // Nothing says whose models such a server has.
            OpenAiCompatible => return false,
        };
        is_of_family || own_row(self, model).is_some()
    }
}

/// Returns whether a model's vendor, such as xAI, has no kind of its own.
pub(crate) fn is_of_other_vendor(model: &str) -> bool {
    own_row(OpenAiCompatible, model).is_some()
}

/// Finds the name and contents of a model's row. A provider may resell another's proprietary model.
pub(crate) fn row(kind: ProviderKind, model: &str) -> Option<Row> {
    own_row(kind, model).or_else(|| bedrock_row(model).map(|(row, _)| row)).or_else(|| {
        let (vendors, model): (&[ProviderKind], _) = match model.split_once('/') {
            None => (&[OpenAi, Anthropic, Gemini, DeepSeek, OpenAiCompatible], model),
            Some(("x-ai" | "xai" | "mistral" | "mistralai", model)) => (&[OpenAiCompatible], model),
            Some(("openai", model)) => (&[OpenAi], model),
            Some(("azure", model)) => (&[AzureOpenAi], model),
            // OpenRouter writes versions with a dot.
            Some(("anthropic", model)) => return own_row(Anthropic, &model.replace('.', "-")),
            Some(("google" | "gemini" | "models", model)) => (&[Gemini], model),
            Some(_) => return None,
        };

        // DeepSeek's versioned names also denote open weights, which each host prices differently.
        vendors.iter().find_map(|vendor| own_row(*vendor, model)).filter(|_| !model.starts_with("deepseek-v"))
    })
}

/// Finds the rules for a model without a row: those of its family, or else of its provider.
pub(crate) fn family(kind: ProviderKind, model: &str) -> Option<&'static ModelSpec> {
    let all = TABLE.iter().flat_map(|section| section.families.iter().map(|family| (section.kind == kind, family)));
    let matching = all.filter(|(is_own, (pattern, length, _))| (*is_own || *length > 1) && pattern.matches(model));

    // Azure's rows are for Azure only, so the first section wins a tie among the others.
    matching.min_by_key(|(is_own, (_, length, _))| Reverse((*length, *is_own))).map(|(_, (.., spec))| spec)
}

/// Finds the row for a name of the form `[PROFILE.]VENDOR.MODEL[-v1:0]`, and whether Bedrock adds its regional tenth.
pub(crate) fn bedrock_row(model: &str) -> Option<(Row, bool)> {
    let is_profile = |(profile, _): &(&str, &str)| ["apac", "au", "eu", "global", "in", "jp", "us"].contains(profile);
    let (profile, model) = model.split_once('.').filter(is_profile).unwrap_or(("", model));
    match model.split_once('.')? {
        ("anthropic", model) => {
            // The preview costs a multiple at Bedrock.
            let name = model.rsplit_once("-v").map_or(model, |(name, _)| name);
            let row = own_row(Anthropic, name).filter(|_| name != "claude-mythos-preview")?;
            let is_old = row.0.starts_with("claude-3")
                || ["claude-opus-4", "claude-opus-4-1", "claude-sonnet-4"].contains(&row.0);
            Some((row, !is_old && !matches!(profile, "" | "global")))
        }
        ("openai", model) => Some((own_row(OpenAi, model)?, profile != "global")),
        _ => None,
    }
}

fn own_row(kind: ProviderKind, model: &str) -> Option<Row> {
    let model = model.strip_prefix("models/").filter(|_| kind == Gemini).unwrap_or(model);
    let exact = |kind, name: &str| TABLE.iter().find(|section| section.kind == kind)?.rows.get_key_value(name);
    let find = |name| exact(kind, name).or_else(|| if kind == AzureOpenAi { exact(OpenAi, name) } else { None });
    find(model).or_else(|| find(base_name(model))).map(|(name, spec)| (*name, spec))
}

/// Removes the date of a snapshot, or the owner and ID of a fine-tuned model.
pub(crate) fn base_name(model: &str) -> &str {
    if model.starts_with("ft:") {
        return model.match_indices(':').nth(1).map_or(model, |(end, _)| &model[..end]);
    }
    let undated = |shape: &str| {
        let (name, date) = model.split_at_checked(model.len().checked_sub(shape.len())?)?;
        let fits = |(byte, wanted): (u8, u8)| if wanted == b'#' { byte.is_ascii_digit() } else { byte == wanted };
        date.bytes().zip(shape.bytes()).all(fits).then_some(name)
    };
    ["-20##-##-##", "-20######", "@20######"].into_iter().find_map(undated).unwrap_or(model)
}

/// Parses the table. It is compiled in, so a malformed row is a bug and panics in every test.
fn parse(text: &'static str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut defaults = ModelSpec::default();
    for (name, cells) in text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' ')) {
        let kind = match name {
            "[openai]" => OpenAi,
            "[azure_openai]" => AzureOpenAi,
            "[anthropic]" => Anthropic,
            "[gemini]" => Gemini,
            "[deepseek]" => DeepSeek,
            "[openai_compatible]" => OpenAiCompatible,
            _ => {
                let Section { rows, families, .. } = sections.last_mut().expect("prices.txt starts with a section");
                let spec = with_cells(ModelSpec { image_pricing: ImagePricing::of(name), ..defaults }, cells);
                if name.contains('*') {
                    families.push((Pattern::new(name), name.len(), spec));
                } else {
                    let spec = ModelSpec { built_in_name: Some(name), ..spec };
                    assert!(rows.insert(name, spec).is_none(), "prices.txt repeats {name}");
                }
                continue;
            }
        };
        let caches_on_request = kind == Anthropic;
        defaults = with_cells(ModelSpec { caches_on_request, has_list_prices: true, ..ModelSpec::default() }, cells);
        sections.push(Section { kind, rows: BTreeMap::new(), families: Vec::new() });
    }
    sections
}

fn with_cells(mut spec: ModelSpec, cells: &str) -> ModelSpec {
    let ModelSpec { prices, factors, overhead, .. } = &mut spec;
    let mut batch = None;
    for cell in cells.split_whitespace() {
        let parsed = cell.split_once('=').and_then(|(key, value)| Some((key, value.parse::<f64>().ok()?)));
        let (key, value) = parsed.unwrap_or_else(|| panic!("prices.txt has a malformed cell: {cell}"));
        let (tokens, millionths) = (value as u64, (value * MILLION as f64).round() as u64);
        match key {
            "input" => prices.input = Some(millionths),
            "output" => prices.output = Some(millionths),
            "cached" => prices.cached_input = Some(millionths),
            "write" => prices.cache_write = Some(millionths),
            "write_long" => prices.cache_write_1h = Some(millionths),
            "audio_in" => prices.audio_input = Some(millionths),
            "audio_out" => prices.audio_output = Some(millionths),
            "image_in" => prices.image_input = Some(millionths),
            "image_out" => prices.image_output = Some(millionths),
            "characters" => prices.characters = Some(millionths),
            "image" => prices.per_image = Some(millionths),
            "minute" => prices.per_minute = Some(millionths),
            "request" => prices.per_request = Some(millionths),
            "search" => prices.per_search = Some(millionths),
            "context" => prices.context_window = Some(tokens),
            "max_output" => prices.max_output = Some(tokens),
            "batch" => batch = Some(millionths),
            "batch_cached" => factors.batch_cached = Some(millionths),
            "fast" => factors.fast = millionths,
            "ultrafast" => factors.ultrafast = millionths,
            "us" => factors.us_only = millionths,
            "long" => factors.long_above = tokens,
            "long_in" => factors.long_input = millionths,
            "long_out" => factors.long_output = millionths,
            "vision" => overhead.image = tokens,
            "vision_low" => overhead.low_detail_image = Some(tokens),
            "framing" => overhead.framing = tokens,
            "tools" => overhead.tools = tokens,
            _ => panic!("prices.txt has an unknown key: {cell}"),
        }
    }
    let in_batch = |price: Option<u64>| Some(price? * batch? / MILLION);
    (prices.batch_input, prices.batch_output) = (in_batch(prices.input), in_batch(prices.output));
    spec
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ProviderKind::OpenAiCompatible;

    #[test]
    fn names_match_exactly_or_as_snapshots() {
        for (kind, model, expected) in [
            (OpenAi, "gpt-4o-2024-08-06", Some("gpt-4o")),
            (OpenAi, "gpt-4o-2024-05-13", Some("gpt-4o-2024-05-13")),
            (OpenAi, "gpt-4o-mini-2024-07-18", Some("gpt-4o-mini")),
            (OpenAi, "gpt-4o-pro", None),
            (OpenAi, "gpt-4o-ééééé", None),
            (OpenAi, "ft:gpt-4o-2024-08-06:acme::id", Some("ft:gpt-4o-2024-08-06")),
            (OpenAi, "ft:gpt-5:acme::id", None),
            (AzureOpenAi, "gpt-4o", Some("gpt-4o")),
            (Anthropic, "claude-sonnet-4-5-20250929", Some("claude-sonnet-4-5")),
            (Anthropic, "claude-sonnet-4-9", None),
            (Gemini, "models/gemini-2.5-pro", Some("gemini-2.5-pro")),
            (DeepSeek, "deepseek-v4-pro", Some("deepseek-v4-pro")),
            (OpenAiCompatible, "deepseek-v4-pro", None),
            (OpenAiCompatible, "anthropic/claude-haiku-4-5", Some("claude-haiku-4-5")),
            (OpenAiCompatible, "gpt-4o", Some("gpt-4o")),
            (OpenAiCompatible, "acme/gpt-4o", None),
            (OpenAiCompatible, "anthropic/claude-sonnet-4.6", Some("claude-sonnet-4-6")),
            (OpenAiCompatible, "us.anthropic.claude-sonnet-4-5-20250929-v1:0", Some("claude-sonnet-4-5")),
            (OpenAiCompatible, "us-gov.anthropic.claude-sonnet-4-6", None),
            (OpenAiCompatible, "openai.gpt-oss-120b-1:0", Some("openai.gpt-oss-120b-1:0")),
            (OpenAiCompatible, "x-ai/grok-4.7", Some("grok-4.7")),
            (OpenAiCompatible, "mistral-large-latest", Some("mistral-large-latest")),
            (OpenAiCompatible, "mistral-small", None),
        ] {
            assert_eq!(row(kind, model).map(|(name, _)| name), expected, "{model}");
        }
        assert!(AzureOpenAi.sells("gpt-4o") && !Anthropic.sells("gpt-4o") && !OpenAiCompatible.sells("gpt-4o"));
    }

    #[test]
    fn every_row_has_plausible_prices() {
        for (_, name, prices) in built_in_prices() {
            assert!(prices.input.or(prices.per_image).or(prices.per_minute).or(prices.characters) > Some(0), "{name}");
            assert!(prices.cached_input.max(prices.batch_input) <= prices.input, "{name}");
            assert!(prices.cache_write.is_none() || prices.cache_write >= prices.input, "{name}");
        }
    }
}
