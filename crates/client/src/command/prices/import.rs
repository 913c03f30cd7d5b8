//! `tollgate prices import`: saves the prices in a file for one provider.

use std::collections::BTreeSet;

use clap::Args;
use serde_json::{Map, Value, json};
use tollgate_api::{BuiltInPrice, PriceDocument, PriceList, ProviderAnswer, ProviderKind, ProviderList};
use tollgate_limiter::Pattern;

use super::file::{Content, PriceFile, Prices};
use super::{Sent, bad_request, confirmed, litellm, warnings};
use crate::Client;
use crate::call::Call;
use crate::command::Failure;

/// The number of names that a message lists.
const NAMES_SHOWN: usize = 8;

#[derive(Args, Clone, Debug, PartialEq)]
pub(super) struct ImportArguments {
    /// A `prices` map in YAML or JSON, the output of `prices list --json`, or LiteLLM's price file; - for standard input
    file: String,
    /// Provider ID; required if there are several
    #[arg(long, value_name = "ID")]
    provider: Option<String>,
    /// Provider in the file whose prices to take, such as groq; defaults to the provider's kind or ID
    #[arg(long, value_name = "NAME")]
    from: Option<String>,
    /// Also take list prices for the models that already have another price
    #[arg(long)]
    overwrite: bool,
}

/// What a file has for one provider.
#[derive(Default)]
struct Offer {
    /// Entries that an operator wrote. They replace those of the same name.
    own: Prices,
    /// A table of list prices, which only fills gaps by default.
    listed: litellm::Converted,
    /// The other providers that have overrides.
    others: BTreeSet<String>,
}

pub(super) async fn run(arguments: &ImportArguments, client: &Client) -> Result<Sent, Failure> {
    let file = PriceFile::read(&arguments.file)?;
    let id = match &arguments.provider {
        Some(id) => id.clone(),
        None => only_provider(client.send(&Call::providers()).await?.answer()?)?,
    };
    let current = client.send(&Call::provider(&id)).await?;
    let provider: ProviderAnswer = current.answer()?;
    let built_in = client.prices().await?.built_in;

    let offer = offer(&file.content, &provider, arguments).map_err(|problem| file.failure(problem))?;
    let (chosen, notes) = choose(offer, &provider, &built_in, arguments.overwrite);
    let saved: String = chosen.keys().map(|model| format!("saved prices of {id}/{model}\n")).collect();
    if chosen.is_empty() {
        return Ok(confirmed(current, format!("no new prices for {id}\n{notes}")));
    }

    let reply = client.send(&Call::patch_provider(&id, &patch(&chosen, &provider))).await?;
    let provider: ProviderAnswer = reply.answer().map_err(|error| file.locate(error))?;
    if matches!(file.content, Content::Own(..)) {
        chosen.iter().for_each(|(model, prices)| eprint!("{}", warnings(&provider, model, prices)));
    }
    Ok(confirmed(reply, saved + &notes))
}

fn only_provider(ProviderList { providers }: ProviderList) -> Result<String, Failure> {
    match &providers[..] {
        [only] => Ok(only.id.clone()),
        [] => Err(bad_request("no providers are configured; see `tollgate providers add --help`")),
        all => Err(bad_request(format!("choose a provider with --provider: {}", some(all.iter().map(|one| &one.id))))),
    }
}

/// Selects a provider's part of the file.
fn offer(content: &Content, provider: &ProviderAnswer, arguments: &ImportArguments) -> Result<Offer, String> {
    let from = arguments.from.as_deref();
    match content {
        Content::Own(..) if from.is_some() => Err("has the prices of one provider only, so omit --from".to_owned()),
        Content::Own(..) if arguments.overwrite => Err("has no list prices, so omit --overwrite".to_owned()),
        Content::Own(prices, _) => Ok(Offer { own: prices.clone(), ..Offer::default() }),
        Content::Listed(PriceList { built_in, overrides, .. }) => {
            let source = from.unwrap_or(&provider.id);
            let (own, others): (Vec<_>, Vec<_>) = overrides.iter().partition(|entry| entry.provider == source);
            if own.is_empty() && from.is_some() {
                return Err(format!("has no overrides of `{source}`"));
            }

            // An entry of `models` takes precedence over one of `prices`, so it comes last.
            let own = own.iter().rev().map(|entry| (entry.model.clone(), entry.prices.clone())).collect();
            let prices = sold(built_in, provider.kind).map(|row| (row.model.clone(), row.prices.clone())).collect();
            let others = others.iter().map(|entry| entry.provider.clone()).collect();
            Ok(Offer { own, listed: litellm::Converted { prices, ..Default::default() }, others })
        }
        Content::LiteLlm(entries) => {
            let vendor = litellm::name_of(provider.kind);
            let source = from.or(vendor).unwrap_or(&provider.id);
            let listed = litellm::convert(entries, source, Some(source) == vendor)?;
            if listed.prices.is_empty() {
                let field = litellm::PROVIDER_FIELD;
                return Err(format!("has no prices whose `{field}` is `{source}`; name another with --from"));
            }
            Ok(Offer { listed, ..Offer::default() })
        }
    }
}

/// The rows of a built-in table that apply to a kind of provider. A later row takes precedence.
fn sold(table: &[BuiltInPrice], kind: ProviderKind) -> impl Iterator<Item = &BuiltInPrice> {
    let inherited =
        table.iter().filter(move |row| kind == ProviderKind::AzureOpenAi && row.kind == ProviderKind::OpenAi);
    inherited.chain(table.iter().filter(move |row| row.kind == kind))
}

/// Returns the entries to save, and a line for each kind of thing that is left out.
fn choose(offer: Offer, provider: &ProviderAnswer, built_in: &[BuiltInPrice], overwrite: bool) -> (Prices, String) {
    let Offer { own: mut chosen, listed, others } = offer;
    let (mut same, mut different, mut dropped) = (0, Vec::new(), BTreeSet::new());
    for (model, prices) in listed.prices {
        match current_prices(&model, provider, built_in) {
            _ if chosen.contains_key(&model) => {}
            Some(current) if current == main_prices(&prices).map(Option::unwrap_or_default) => same += 1,
            Some(_) if !overwrite => different.push(model),
            Some(_) | None => {
                dropped.extend(listed.dropped.get(&model).into_iter().flatten());
                // An entry without a price can still hold the operator's token limits.
                let entry = provider.prices.get(&model).filter(|_| !overwrite);
                let context_window = entry.and_then(|it| it.context_window).or(prices.context_window);
                let max_output_tokens = entry.and_then(|it| it.max_output_tokens).or(prices.max_output_tokens);
                chosen.insert(model, PriceDocument { context_window, max_output_tokens, ..prices });
            }
        }
    }

    let notes = [
        (same, "models that already have this price".to_owned()),
        (different.len(), format!("models that have another price, which --overwrite replaces: {}", some(&different))),
        (listed.skipped, "entries without a price, or for a size, region or API that has no counterpart".to_owned()),
        (others.len(), format!("other providers, whose overrides you can take with --from: {}", some(&others))),
        (
            dropped.len(),
            format!("fields that cannot be set; the rules of a known family apply instead: {}", some(&dropped)),
        ),
    ];
    let notes =
        notes.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("skipped ({count}): {what}\n"));
    (chosen, notes.collect())
}

/// The prices that do not follow from others.
fn main_prices(prices: &PriceDocument) -> [Option<f64>; 6] {
    [prices.input, prices.output, prices.characters, prices.per_image, prices.per_minute, prices.per_request]
}

/// The [`main_prices`] that a model has now, or `None` if it has no price.
fn current_prices(model: &str, provider: &ProviderAnswer, built_in: &[BuiltInPrice]) -> Option<[f64; 6]> {
    let is_dated = |model: &str, name: &str| {
        model.strip_prefix(name).is_some_and(|date| date.is_empty() || date.starts_with("-20"))
    };
    let covers = |name: &str| is_dated(model, name);
    // A reseller's `openai/gpt-4o` has the vendor's price.
    let is_reseller = provider.kind == ProviderKind::OpenAiCompatible;
    let sold_as = model.rsplit('/').next().filter(|_| is_reseller).unwrap_or(model);
    let row = |covers: &dyn Fn(&str) -> bool| {
        let vendors = built_in.iter().filter(|row| is_reseller && row.kind != ProviderKind::AzureOpenAi);
        let rows = vendors.chain(sold(built_in, provider.kind)).filter(|row| covers(&row.model));
        rows.max_by_key(|row| row.model.len()).map(|row| &row.prices)
    };
    let mut entries: Vec<_> =
        provider.prices.iter().filter(|(key, _)| covers(key) || Pattern::new(key.as_str()).matches(model)).collect();
    entries.sort_by_key(|(key, _)| std::cmp::Reverse((covers(key), key.len())));
    let like = entries.iter().find_map(|(_, entry)| entry.like.as_deref());
    let listed = provider.models.values().find(|listed| listed.name == model);
    let listed =
        listed.map(|it| PriceDocument { input: it.input_price, output: it.output_price, ..Default::default() });

    let row = like.map_or_else(|| row(&|name| is_dated(sold_as, name)), |like| row(&|name| name == like));
    let sources: Vec<_> = listed.iter().chain(entries.iter().map(|(_, entry)| *entry)).chain(row).collect();
    let prices = std::array::from_fn(|index| sources.iter().find_map(|it| main_prices(it)[index]));
    (row.is_some() || like.is_some() || prices != [None; 6]).then(|| prices.map(Option::unwrap_or_default))
}

/// Builds a merge patch that replaces whole entries.
fn patch(chosen: &Prices, provider: &ProviderAnswer) -> Value {
    let fields = |prices: &PriceDocument| json!(prices).as_object().cloned().unwrap_or_default();
    let entry = |(model, prices): (&String, _)| {
        let removed = provider.prices.get(model).into_iter().flat_map(fields).map(|(name, _)| (name, Value::Null));
        (model.clone(), Value::Object(removed.chain(fields(prices)).collect()))
    };
    json!({"prices": chosen.iter().map(entry).collect::<Map<_, _>>()})
}

/// Lists the first few names.
fn some<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    let mut names: Vec<_> = names.into_iter().take(NAMES_SHOWN + 1).map(|name| name.as_ref().to_owned()).collect();
    names.iter_mut().skip(NAMES_SHOWN).for_each(|name| "...".clone_into(name));
    names.join(", ")
}
