//! Arguments of `providers`, `routes` and `secrets`.

use std::collections::BTreeMap;
use std::str::FromStr;

use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use tollgate_api::{
    ModelDocument, ProviderDocument, ProviderKind, ProviderLimitsDocument, RouteDocument, RouteOnLimit,
    RouteProviderDocument, RouteStrategy, Secret,
};

use super::{Failure, limit_file};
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
    /// Remove a provider and its limits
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
}

impl AddProviderArguments {
    fn to_document(&self) -> Result<ProviderDocument, Failure> {
        let known = KNOWN.into_iter().find(|kind| tollgate_api::json_name(kind) == self.id);
        let model = |text: &String| {
            let (name, own) = text.split_once('=').unwrap_or((text, text));
            (name.to_owned(), ModelDocument { name: own.to_owned(), ..ModelDocument::default() })
        };
        let Self { rpm, tpm, concurrency, .. } = *self;
        Ok(ProviderDocument {
            id: self.id.clone(),
            kind: self.kind.or(known).unwrap_or(ProviderKind::OpenAiCompatible),
            base_url: self.base_url.clone(),
            api_key: self.api_key_file.as_deref().map(read_key).transpose()?,
            models: self.models.iter().map(model).collect(),
            limits: ProviderLimitsDocument { rpm, tpm, concurrency, ..ProviderLimitsDocument::default() },
            timeout_ms: None,
            headers: BTreeMap::new(),
            private: false,
            config: None,
        })
    }
}

/// Reads an API key and trims trailing whitespace.
fn read_key(file: &str) -> Result<Secret, Failure> {
    let text = limit_file::read_text(file).map_err(|source| Failure::Unreadable { file: file.to_owned(), source })?;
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
    /// Provider as ID, ID:PRIORITY or ID:PRIORITY:WEIGHT; priority 0 is tried first (repeatable)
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
}

/// A provider of a route, such as `azure:1:2`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedProvider(RouteProviderDocument);

impl FromStr for RoutedProvider {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.splitn(3, ':');
        let id = parts.next().unwrap_or_default().to_owned();
        let mut number = |default| match parts.next().map(str::parse) {
            None => Ok(default),
            Some(Ok(number)) => Ok(number),
            Some(Err(_)) => Err("expected ID[:PRIORITY[:WEIGHT]], such as azure:1".to_owned()),
        };
        Ok(Self(RouteProviderDocument { id, priority: number(0)?, weight: number(1)? }))
    }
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
            ..RouteDocument::default()
        }
    }
}

/// Subcommands of `secrets`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub enum SecretsCommand {
    /// Re-encrypt provider API keys with the current master key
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
    fn a_provider_of_a_route_has_a_priority_and_a_weight() {
        for (text, expected) in
            [("azure", Some((0, 1))), ("azure:1", Some((1, 1))), ("azure:1:5", Some((1, 5))), ("azure:first", None)]
        {
            let read = text.parse::<RoutedProvider>().ok().map(|RoutedProvider(read)| (read.priority, read.weight));
            assert_eq!(read, expected, "{text}");
        }
    }
}
