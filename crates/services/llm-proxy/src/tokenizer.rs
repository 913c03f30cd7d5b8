//! Counts input tokens with OpenAI's tokenizers.

use std::cell::Cell;

use tiktoken_rs::tokenizer::{Tokenizer, get_tokenizer};
use tiktoken_rs::{CoreBPE, cl100k_base_singleton, o200k_base_singleton};
use tollgate_llm::{CallBody, ModelSpec, input_bound};

use crate::prepared::Prepared;

/// Maximum bytes to tokenize. The count for longer input is extrapolated.
const MAX_COUNTED_BYTES: usize = 32 << 10;

/// Maximum bytes to tokenize for an upper bound. Each further byte counts as a token.
const MAX_BOUNDED_BYTES: usize = 1 << 20;

/// Text is tokenized in pieces, because a long word takes quadratic time. A cut can change the count slightly.
const PIECE_BYTES: usize = 4 << 10;
const TOKENS_PER_CUT: usize = 4;

/// Counts the input tokens, or returns `None` if the model has no known tokenizer. Takes milliseconds, and longer on
/// first use, which loads the vocabulary.
#[expect(clippy::disallowed_methods, reason = "a long text must not hold up other calls")]
pub(crate) async fn count_tokens(model: &str, spec: &ModelSpec, body: &CallBody) -> Option<u64> {
    let (model, (text, all_bytes)) =
        (spec.built_in_name.unwrap_or(model).to_owned(), body.input_text(MAX_COUNTED_BYTES));
    let counting = tokio::task::spawn_blocking(move || {
        let counted = tokenizer_of(&model)?.encode_ordinary(&text).len();
        (counted * all_bytes).checked_div(text.len())
    });
    counting.await.ok().flatten().map(|tokens| tokens as u64)
}

/// Bounds the input with the model's tokenizer, which is several times tighter than one token per byte. Returns `None`
/// if the model has no known tokenizer.
#[expect(clippy::disallowed_methods, reason = "a long text must not hold up other calls")]
pub(crate) async fn tokenized_bound(model: &str, prepared: &Prepared<'_>, history: Option<u64>) -> Option<u64> {
    let (model, body) = (prepared.spec.built_in_name.unwrap_or(model).to_owned(), CallBody::clone(&prepared.body));
    let (operation, spec) = (prepared.operation, prepared.spec);
    let counting = tokio::task::spawn_blocking(move || {
        let (tokenizer, left) = (tokenizer_of(&model)?, Cell::new(MAX_BOUNDED_BYTES));
        let count = |mut text: &str| {
            let mut tokens = 0;
            while !text.is_empty() && left.get() > 0 {
                let (piece, rest) = text.split_at(text.floor_char_boundary(PIECE_BYTES));
                tokens += tokenizer.encode_ordinary(piece).len() + if rest.is_empty() { 0 } else { TOKENS_PER_CUT };
                left.set(left.get().saturating_sub(piece.len()));
                text = rest;
            }
            (tokens + text.len()) as u64
        };
        Some(input_bound(operation, &body, &spec, history, &count))
    });
    counting.await.ok().flatten()
}

/// Returns the tokenizer of a current model. A retired model counts as unknown, and gets the estimate and the bound that
/// need no tokenizer. The library's `bpe_for_model` would link every vocabulary into the binary.
fn tokenizer_of(model: &str) -> Option<&'static CoreBPE> {
    match get_tokenizer(model).or_else(|| is_recent(model).then_some(Tokenizer::O200kBase))? {
        // Harmony adds only special tokens, which ordinary text never contains.
        Tokenizer::O200kBase | Tokenizer::O200kHarmony => Some(o200k_base_singleton()),
        Tokenizer::Cl100kBase => Some(cl100k_base_singleton()),
        Tokenizer::P50kBase | Tokenizer::P50kEdit | Tokenizer::R50kBase | Tokenizer::Gpt2 => None,
    }
}

/// Returns whether a model continues a family whose latest members use `o200k_base`: GPT-5 or later, or the o-series.
fn is_recent(model: &str) -> bool {
    let model = model.strip_prefix("ft:").unwrap_or(model);
    let generation = |family| model.strip_prefix(family)?.split(['-', '.', ':']).next()?.parse::<u32>().ok();

    // Azure spells GPT-3.5 as `gpt-35`.
    generation("gpt-").is_some_and(|number| number >= 5 && number != 35) || generation("o").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tokens_are_those_that_the_model_counts() {
        let body = |words: usize| {
            let text = "word ".repeat(words);
            let call = format!(r#"{{"messages":[{{"role":"user","content":"{text}"}}]}}"#);
            CallBody::parse(call.as_bytes()).expect("it is an object")
        };
        for (model, words, expected) in [
            ("gpt-4o", 10, Some(10..16)),
            ("gpt-4o", 100_000, Some(99_000..101_000)),
            ("gpt-oss-20b", 10, Some(10..16)),
            ("text-embedding-3-small", 10, Some(10..16)),
            ("text-davinci-003", 10, None),
            ("gpt-7.1-sol", 10, Some(10..16)),
            ("o5-mini", 10, Some(10..16)),
            ("gpt-2", 10, None),
            ("olmo-3", 10, None),
            ("my-deployment", 10, None),
        ] {
            let counted = count_tokens(model, &ModelSpec::default(), &body(words)).await;
            assert!(
                counted.is_some() == expected.is_some()
                    && expected.is_none_or(|expected| counted.is_some_and(|counted| expected.contains(&counted))),
                "{model}: {counted:?} for {words} words"
            );
        }
    }
}
