//! Arguments of `providers`, `routes` and `secrets`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::str::FromStr;

use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use tollgate_api::{
    ModelDocument, PriceDocument, Problem, ProviderDocument, ProviderKind, ProviderLimitsDocument, RouteDocument,
    RouteJitter, RouteOnLimit, RouteProviderDocument, RouteStrategy, Secret,
};

use super::prices::dollars;
use super::{Failure, limit_file};
use crate::Error;
use crate::call::Call;

/// Provider kinds that are inferred from the provider ID.
const KNOWN: [ProviderKind; 4] =
    [ProviderKind::OpenAi, ProviderKind::Anthropic, ProviderKind::Gemini, ProviderKind::DeepSeek];

/// Arguments of `providers`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ProvidersArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<ProvidersCommand>,
}

impl ProvidersArguments {
    /// Returns the subcommand, or `list` if none was given.
    pub fn command(&self) -> &ProvidersCommand {
        self.command.as_ref().unwrap_or(&ProvidersCommand::List)
    }

    pub(super) fn to_call(&self) -> Result<Call, Failure> {
        Ok(match self.command() {
            ProvidersCommand::List => Call::providers(),
            ProvidersCommand::Add(arguments) => Call::add_provider(&arguments.to_document()?),
            ProvidersCommand::Remove { id } => Call::remove_provider(id),
        })
    }
}

/// Subcommands of `providers`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ProvidersCommand {
    /// List LLM providers and their limits
    List,
    /// Add a provider
    Add(Box<AddProviderArguments>),
    /// Remove a provider and its limits, and take it out of its routes
    Remove {
        /// Provider ID
        id: String,
    },
}

/// Arguments of `providers add`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct AddProviderArguments {
    /// Provider ID for use in routes and limits, such as openai
    pub id: String,
    /// API type: openai, azure_openai, anthropic, gemini, deepseek or openai_compatible [default: inferred from the ID]
    #[arg(long, value_parser = json_word::<ProviderKind>)]
    pub kind: Option<ProviderKind>,
    /// Base URL, as passed to the provider's SDK [default: depends on --kind]
    #[arg(long, value_name = "URL")]
    pub base_url: Option<String>,
    /// File that contains the API key, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub api_key_file: Option<String>,
    /// Model to serve, as NAME or ALIAS=UPSTREAM_NAME (repeatable) [default: all]
    #[arg(long = "model", value_name = "NAME")]
    pub models: Vec<String>,
    /// Maximum requests per minute
    #[arg(long, value_name = "N")]
    pub rpm: Option<u64>,
    /// Maximum tokens per minute, input and output combined
    #[arg(long, value_name = "N")]
    pub tpm: Option<u64>,
    /// Maximum concurrent calls
    #[arg(long, value_name = "N")]
    pub concurrency: Option<u64>,
    /// Dollars per million input and output tokens of a model or * pattern (repeatable) [default: built-in prices]
    #[arg(long = "price", value_name = "MODEL=INPUT,OUTPUT")]
    pub prices: Vec<ModelPrice>,
    /// Also serve models that --model does not list
    #[arg(long, requires = "models")]
    pub other_models: bool,
    /// Serve only the calls, routes and queues that name this provider
    #[arg(long)]
    pub private: bool,
    /// HTTP proxy for all calls; credentials in the URL are stored encrypted
    #[arg(long, value_name = "URL", value_parser = |url: &str| Ok::<_, Infallible>(Secret::new(url)))]
    pub proxy: Option<Secret>,
    /// File that contains the proxy URL, or - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "proxy")]
    pub proxy_file: Option<String>,
    /// Request usage in streams with stream_options [default: until the provider rejects it]
    #[arg(long, value_name = "BOOL")]
    pub stream_usage: Option<bool>,
    /// Timeout for a whole call in milliseconds [default: 600000]
    #[arg(long, value_name = "MILLISECONDS")]
    pub timeout_ms: Option<u64>,
    /// Maximum silence in a stream in milliseconds [default: the node's llm.stream_idle_timeout]
    #[arg(long, value_name = "MILLISECONDS")]
    pub idle_timeout_ms: Option<u64>,
}

/// The token prices of a model, such as `gpt-4o=2.5,10`.
#[derive(Clone, Debug, PartialEq)]
pub struct ModelPrice(String, PriceDocument);

// Parsing rejects NaN.
impl Eq for ModelPrice {}

impl FromStr for ModelPrice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.rsplit_once('=').and_then(|(model, prices)| Some((model, prices.split_once(',')?)));
        let (model, (input, output)) = parts.ok_or("expected MODEL=INPUT,OUTPUT, such as gpt-4o=2.5,10")?;
        let (input, output) = (Some(dollars(input)?), Some(dollars(output)?));
        Ok(Self(model.to_owned(), PriceDocument { input, output, ..PriceDocument::default() }))
    }
}

impl AddProviderArguments {
    fn to_document(&self) -> Result<ProviderDocument, Failure> {
        let known = KNOWN.into_iter().find(|kind| tollgate_api::json_name(kind) == self.id);
        let model = |text: &String| {
            let (name, own) = text.split_once('=').unwrap_or((text, text));
            (name.to_owned(), ModelDocument { name: own.to_owned(), ..ModelDocument::default() })
        };
        let mut prices = BTreeMap::new();
        for ModelPrice(model, price) in &self.prices {
            if prices.insert(model.clone(), price.clone()).is_some() {
                let detail = format!("--price is given twice for {model}");
                return Err(Error::Refused(Problem::new(400, "Bad Request", detail)).into());
            }
        }
        let Self { rpm, tpm, concurrency, .. } = *self;
        Ok(ProviderDocument {
            id: self.id.clone(),
            kind: self.kind.or(known).unwrap_or(ProviderKind::OpenAiCompatible),
            base_url: self.base_url.clone(),
            api_key: self.api_key_file.as_deref().map(read_secret).transpose()?,
            models: self.models.iter().map(model).collect(),
            limits: ProviderLimitsDocument { rpm, tpm, concurrency, ..ProviderLimitsDocument::default() },
            timeout_ms: self.timeout_ms,
            headers: BTreeMap::new(),
            private: self.private,
            config: None,
            prices,
            other_models: self.other_models.then_some(true),
            proxy: self.proxy_file.as_deref().map(read_secret).transpose()?.or_else(|| self.proxy.clone()),
            stream_usage: self.stream_usage,
            idle_timeout_ms: self.idle_timeout_ms,
        })
    }
}

/// Reads a secret and trims trailing whitespace.
fn read_secret(file: &str) -> Result<Secret, Failure> {
    let text = limit_file::read_secret(file).map_err(|source| Failure::Unreadable { file: file.to_owned(), source })?;
    Ok(Secret::new(text.trim_end()))
}

/// Arguments of `routes`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct RoutesArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<RoutesCommand>,
}

impl RoutesArguments {
    /// Returns the subcommand, or `list` if none was given.
    pub fn command(&self) -> &RoutesCommand {
        self.command.as_ref().unwrap_or(&RoutesCommand::List)
    }

    pub(super) fn to_call(&self) -> Call {
        match self.command() {
            RoutesCommand::List => Call::routes(),
            RoutesCommand::Put(arguments) => Call::put_route(&arguments.to_document()),
            RoutesCommand::Remove { name } => Call::remove_route(name),
        }
    }
}

/// Subcommands of `routes`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum RoutesCommand {
    /// List LLM routes
    List,
    /// Create or replace a route
    Put(PutRouteArguments),
    /// Remove a route
    Remove {
        /// Route name
        name: String,
    },
}

/// Arguments of `routes put`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct PutRouteArguments {
    /// Route name, which requests can use as their model
    pub name: String,
    /// Provider as ID or ID/MODEL, then optionally :PRIORITY or :PRIORITY:WEIGHT; priority 0 is tried first (repeatable)
    ///
    /// The :0 of a Bedrock model is part of its name. For any other name that ends in :NUMBER, write ID/MODEL,priority=N.
    #[arg(long = "provider", value_name = "ID", required = true)]
    pub providers: Vec<RoutedProvider>,
    /// Model to serve (repeatable) [default: all models of the route's providers]
    #[arg(long = "model", value_name = "NAME")]
    pub models: Vec<String>,
    /// Provider selection strategy: priority, weighted, least_loaded or lowest_cost
    #[arg(long, default_value = "priority", value_parser = json_word::<RouteStrategy>)]
    pub strategy: RouteStrategy,
    /// Action when a limit is exhausted: wait, fallback or fail
    #[arg(long, default_value = "wait", value_parser = json_word::<RouteOnLimit>)]
    pub on_limit: RouteOnLimit,
    /// Maximum attempts per call, 1 to 10 [default: 4]
    #[arg(long, value_name = "NUMBER")]
    pub attempts: Option<u32>,
    /// Call deadline in milliseconds, including retries and waits [default: sum of the providers' timeouts]
    #[arg(long, value_name = "MILLISECONDS")]
    pub deadline_ms: Option<u64>,
    /// Disable the response cache
    #[arg(long)]
    pub no_cache: bool,
    /// Disable deduplication of identical in-flight calls
    #[arg(long)]
    pub no_deduplication: bool,
    /// Fallback model for calls that exceed the requested model's context window
    #[arg(long, value_name = "NAME")]
    pub larger_model: Option<String>,
    /// Also send a slow call to the next provider; both calls are billed
    #[arg(long)]
    pub hedge: bool,
    /// Jitter of the backoff between attempts: full or decorrelated
    #[arg(long, default_value = "full", value_parser = json_word::<RouteJitter>)]
    pub jitter: RouteJitter,
    /// Translate chat calls between OpenAI's and Anthropic's formats
    #[arg(long)]
    pub translate: bool,
}

/// A provider of a route, such as `azure:1:2` or `openai/gpt-5:1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedProvider(RouteProviderDocument);

impl FromStr for RoutedProvider {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // Numbers are read from the end, because a model name can contain colons, as in `llama3:8b`.
        let (target, priority, weight) = match (text.split_once(",priority="), trailing_number(text)) {
            (Some((target, priority)), _) => {
                (target, priority.parse().map_err(|_| "the priority must be a number")?, 1)
            }
            (None, None) => (text, 0, 1),
            (None, Some((rest, last))) => {
                trailing_number(rest).map_or((rest, last, 1), |(rest, first)| (rest, first, last))
            }
        };
        let (id, model) = target.split_once('/').map_or((target, None), |(id, model)| (id, Some(model.to_owned())));
        if id.contains(':') {
            return Err("expected ID[/MODEL][:PRIORITY[:WEIGHT]], such as azure:1".to_owned());
        }
        Ok(Self(RouteProviderDocument { id: id.to_owned(), priority, weight, model }))
    }
}

fn trailing_number(text: &str) -> Option<(&str, u32)> {
    let (rest, number) = text.rsplit_once(':')?;
    Some((rest, number.parse().ok().filter(|_| number != "0" || !has_bedrock_version(rest))?))
}

/// Returns whether Bedrock follows this name with `:0`, as in `amazon.nova-pro-v1:0` or `openai.gpt-oss-120b-1:0`.
fn has_bedrock_version(target: &str) -> bool {
    let Some((_, model)) = target.rsplit_once('/') else { return false };
    let has_vendor = model.split('.').skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_alphabetic()));
    let stem = model.trim_end_matches(|last: char| last.is_ascii_digit());
    has_vendor && stem != model && (stem.ends_with("-v") || stem.ends_with("b-"))
}

impl PutRouteArguments {
    fn to_document(&self) -> RouteDocument {
        RouteDocument {
            name: self.name.clone(),
            providers: self.providers.iter().map(|provider| provider.0.clone()).collect(),
            models: self.models.clone(),
            strategy: self.strategy,
            on_limit: self.on_limit,
            attempts: self.attempts,
            deadline_ms: self.deadline_ms,
            cache: self.no_cache.then_some(false),
            deduplication: self.no_deduplication.then_some(false),
            larger_model: self.larger_model.clone(),
            hedge: self.hedge,
            jitter: self.jitter,
            translate: self.translate,
        }
    }
}

/// Subcommands of `secrets`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub enum SecretsCommand {
    /// Re-encrypt provider credentials and webhook secrets with the current master key
    ///
    /// Uses the node's first master key. Afterwards, you can remove the second.
    Rotate,
}

/// Parses an enum variant from its JSON name.
fn json_word<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    // Serde's error lists the valid names.
    serde_json::from_value(serde_json::Value::from(text)).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_of_a_route_may_contain_slashes_and_colons() {
        for (text, model, priority) in [
            ("a/gpt", "gpt", 0),
            ("a/meta/llama:8b:2", "meta/llama:8b", 2),
            ("a/v1:0:3:1", "v1:0", 3),
            ("a/openai.gpt-oss-120b-1:0", "openai.gpt-oss-120b-1:0", 0),
            ("a/us.amazon.nova-pro-v1:0:2", "us.amazon.nova-pro-v1:0", 2),
            ("a/anthropic.claude-sonnet-4-6:0", "anthropic.claude-sonnet-4-6", 0),
            ("a/gpt-4.1:1", "gpt-4.1", 1),
            ("a/own:7,priority=2", "own:7", 2),
        ] {
            let expected =
                RouteProviderDocument { id: "a".to_owned(), priority, weight: 1, model: Some(model.to_owned()) };
            assert_eq!(text.parse(), Ok(RoutedProvider(expected)));
        }
    }

    #[test]
    fn a_provider_of_a_route_has_a_priority_and_a_weight() {
        for (text, expected) in
            [("azure", Some((0, 1))), ("azure:1", Some((1, 1))), ("azure:1:5", Some((1, 5))), ("azure:first", None)]
        {
            let read = text.parse::<RoutedProvider>().ok().map(|RoutedProvider(read)| (read.priority, read.weight));
            assert_eq!(read, expected, "{text}");
        }
    }
}
