//! `tollgate prices`: lists model prices and changes a provider's overrides.

mod file;
mod import;
mod litellm;

use clap::{Args, Subcommand};
use serde_json::json;
use tollgate_api::{PriceDocument, PriceList, Problem, ProviderAnswer, json_name};

use self::import::ImportArguments;
use super::outcome::DEADLINE;
use super::{Connection, Failure, Outcome, Verdict, table};
use crate::Error;
use crate::call::Call;
use crate::reply::Reply;

const EXAMPLES: &str = "\
Examples:
  tollgate prices list
  tollgate prices set openai gpt-4o --input 2.5 --output 10 --cache-read 1.25
  tollgate prices set azure production --like gpt-5.5
  tollgate prices set local '*' --input 0 --output 0
  tollgate prices import model_prices_and_context_window.json --provider openai
  tollgate prices unset openai gpt-4o

Exit code: 0 success, 2 error";

/// Arguments of `prices`.
#[derive(Args, Clone, Debug, PartialEq)]
#[command(after_help = EXAMPLES)]
pub struct PricesArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<PricesCommand>,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
enum PricesCommand {
    /// List the built-in prices and the overrides
    List,
    /// Override prices of a provider's model; omitted values are kept
    Set {
        /// Provider ID
        provider: String,
        /// Model name, or a pattern with *
        model: String,
        #[command(flatten)]
        prices: Box<PriceFlags>,
    },
    /// Save the prices in a file for one provider, as one change
    Import(ImportArguments),
    /// Remove an override
    Unset {
        /// Provider ID
        provider: String,
        /// Model name or pattern, as it was set
        model: String,
    },
}

#[derive(Args, Clone, Debug, PartialEq)]
struct PriceFlags {
    /// Built-in model whose prices, surcharges, token limits and tokenizer apply, unless overridden
    #[arg(long, value_name = "MODEL")]
    like: Option<String>,
    /// Dollars per million input tokens
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    input: Option<f64>,
    /// Dollars per million output tokens, including reasoning
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    output: Option<f64>,
    /// Dollars per million input tokens read from the provider's cache
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    cache_read: Option<f64>,
    /// Dollars per million input tokens written to the provider's cache
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    cache_write: Option<f64>,
    /// Dollars per million input tokens written to the provider's cache for an hour
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    cache_write_1h: Option<f64>,
    /// Dollars per million input tokens in the batch and flex service tiers
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    batch_input: Option<f64>,
    /// Dollars per million output tokens in the batch and flex service tiers
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    batch_output: Option<f64>,
    /// Dollars per million audio input tokens
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    audio_input: Option<f64>,
    /// Dollars per million audio output tokens
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    audio_output: Option<f64>,
    /// Dollars per million image input tokens
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    image_input: Option<f64>,
    /// Dollars per million image output tokens
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    image_output: Option<f64>,
    /// Dollars per million characters converted to speech
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    characters: Option<f64>,
    /// Dollars per generated image
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    per_image: Option<f64>,
    /// Dollars per minute of transcribed audio
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    per_minute: Option<f64>,
    /// Dollars per request
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    per_request: Option<f64>,
    /// Dollars per web search or rerank search unit
    #[arg(long, value_name = "DOLLARS", value_parser = dollars)]
    per_search: Option<f64>,
    /// Maximum input plus output tokens per call
    #[arg(long, value_name = "N")]
    context_window: Option<u64>,
    /// Maximum output tokens per choice
    #[arg(long, value_name = "N")]
    max_output_tokens: Option<u64>,
}

impl PriceFlags {
    fn to_document(&self) -> PriceDocument {
        PriceDocument {
            like: self.like.clone(),
            input: self.input,
            output: self.output,
            cache_read: self.cache_read,
            cache_write: self.cache_write,
            cache_write_1h: self.cache_write_1h,
            batch_input: self.batch_input,
            batch_output: self.batch_output,
            audio_input: self.audio_input,
            audio_output: self.audio_output,
            image_input: self.image_input,
            image_output: self.image_output,
            characters: self.characters,
            per_image: self.per_image,
            per_minute: self.per_minute,
            per_request: self.per_request,
            per_search: self.per_search,
            context_window: self.context_window,
            max_output_tokens: self.max_output_tokens,
        }
    }
}

/// Parses a price. JSON would turn NaN and infinity into `null`, which removes a price.
pub(super) fn dollars(text: &str) -> Result<f64, String> {
    let price = text.trim().trim_start_matches('$').parse().ok();
    price.filter(|price| (0.0..f64::INFINITY).contains(price)).ok_or_else(|| "expected dollars, such as 2.5".to_owned())
}

pub(super) async fn execute(arguments: &PricesArguments, connection: &Connection, is_terminal: bool) -> Outcome {
    let command = arguments.command.as_ref().unwrap_or(&PricesCommand::List);
    let (reply, text) = match run(command, connection, is_terminal).await {
        Ok(sent) => sent,
        Err(failure) => return Outcome::failed(failure),
    };
    let outcome = text.map_or_else(Outcome::failed, |text| Outcome { text, verdict: Ok(Verdict::Yes) });
    if connection.json { outcome.with_raw(&reply.body) } else { outcome }
}

/// Reports half a price, and a price that an entry in `models` hides. Half a price is valid, such as for embeddings.
fn warnings(saved: &ProviderAnswer, model: &str, flags: &PriceDocument) -> String {
    let listed = saved.models.get(model).or_else(|| saved.models.values().find(|listed| listed.name == model));
    let (listed, entry) = (listed.cloned().unwrap_or_default(), saved.prices.get(model));
    let is_like = entry.is_some_and(|entry| entry.like.is_some());
    let mut text = String::new();
    for (side, flag, in_prices, in_models) in [
        ("input", flags.input, entry.and_then(|entry| entry.input), listed.input_price),
        ("output", flags.output, entry.and_then(|entry| entry.output), listed.output_price),
    ] {
        if (flag.is_some() || flags.like.is_some()) && in_models.is_some() {
            text += &format!("warning: `{side}_price` in the provider's `models` takes precedence for {model}\n");
        } else if flags.input.or(flags.output).is_some() && in_prices.or(in_models).is_none() && !is_like {
            text += &format!(
                "warning: --{side} is not set for {model}; unless it has a built-in or pattern price, \
                 calls with {side} tokens are unpriced and money limits reject them\n"
            );
        }
    }
    text
}

/// The node's last response, and the text to print for it.
type Sent = (Reply, Result<String, Failure>);

async fn run(command: &PricesCommand, connection: &Connection, is_terminal: bool) -> Result<Sent, Failure> {
    let client = connection.client(DEADLINE)?;
    match command {
        PricesCommand::List => {
            let reply = client.send(&Call::prices()).await?;
            let text = reply.answer().map(|list| render(list, is_terminal)).map_err(Failure::from);
            Ok((reply, text))
        }
        PricesCommand::Set { provider, model, prices } => {
            let prices = prices.to_document();
            if prices == PriceDocument::default() {
                return Err(bad_request(
                    "specify a price or a token limit, such as --input 2.5 --output 10, or --like",
                ));
            }
            let reply = client.send(&Call::patch_provider(provider, &json!({"prices": {model: prices}}))).await?;
            if let Ok(saved) = reply.answer() {
                eprint!("{}", warnings(&saved, model, &prices));
            }
            Ok(confirmed(reply, format!("saved prices of {provider}/{model}\n")))
        }
        PricesCommand::Import(arguments) => import::run(arguments, &client).await,
        PricesCommand::Unset { provider, model } => {
            // A merge patch succeeds even if the entry does not exist, which would hide a typo.
            let current: ProviderAnswer = client.send(&Call::provider(provider)).await?.answer()?;
            if !current.prices.contains_key(model) {
                let detail = format!("provider {provider} has no entry {model:?} in `prices`; see `tollgate prices`");
                return Err(Error::Refused(Problem::new(404, "Not Found", detail)).into());
            }
            let reply = client.send(&Call::patch_provider(provider, &json!({"prices": {model: null}}))).await?;
            Ok(confirmed(reply, format!("removed prices of {provider}/{model}\n")))
        }
    }
}

/// Prints `text` if the node has responded with the provider.
fn confirmed(reply: Reply, text: String) -> Sent {
    let text = reply.answer().map(|_: ProviderAnswer| text).map_err(Failure::from);
    (reply, text)
}

fn bad_request(detail: impl Into<String>) -> Failure {
    Error::Refused(Problem::new(400, "Bad Request", detail.into())).into()
}

fn render(PriceList { date, built_in, overrides }: PriceList, is_terminal: bool) -> String {
    let header = |first| [first, "MODEL", "INPUT", "OUTPUT", "CACHE READ", "CACHE WRITE", "MAX OUTPUT", "OTHER"];
    let rows = built_in.into_iter().map(|entry| row(json_name(entry.kind), entry.model, &entry.prices));
    let mut text = format!("Built-in prices as of {date}, in dollars per million tokens\n");
    text += &table::render(header("KIND"), rows, is_terminal);
    if !overrides.is_empty() {
        let rows = overrides.into_iter().map(|entry| row(entry.provider, entry.model, &entry.prices));
        text += "\nOverrides\n";
        text += &table::render(header("PROVIDER"), rows, is_terminal);
    }
    text
}

fn row(owner: String, model: String, prices: &PriceDocument) -> [String; 8] {
    let mut fields = json!(prices).as_object().cloned().unwrap_or_default();
    let [input, output, read, write, max_output] =
        ["input", "output", "cache_read", "cache_write", "max_output_tokens"]
            .map(|name| fields.remove(name).map_or_else(|| "-".to_owned(), |value| value.to_string()));
    let other: Vec<String> = fields.iter().map(|(name, value)| format!("{name}={value}").replace('"', "")).collect();
    [owner, model, input, output, read, write, max_output, other.join(" ")]
}
