//! Renders the output of `tollgate providers`, `routes` and `secrets`.

use tollgate_api::{
    ProviderAnswer, ProviderLimitsDocument, ProviderList, ProviderStatus, RotationAnswer, RouteList, json_name,
};

use super::cells::or_nothing;
use super::rendered::{Rendered, done};
use crate::Error;
use crate::command::outcome::Verdict;
use crate::command::provider_arguments::{ProvidersArguments, ProvidersCommand, RoutesArguments, RoutesCommand};
use crate::command::table;
use crate::reply::Reply;

pub(super) fn providers(arguments: &ProvidersArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    match arguments.command() {
        ProvidersCommand::List => {
            let ProviderList { providers } = reply.answer()?;
            Ok((table_of(providers, is_terminal), Verdict::Yes))
        }
        ProvidersCommand::Add(_) => {
            let added: ProviderAnswer = reply.answer()?;
            Ok((table_of(vec![added], is_terminal), Verdict::Yes))
        }
        ProvidersCommand::Remove { id } => done(reply, &format!("removed provider {id}")),
    }
}

fn table_of(providers: Vec<ProviderAnswer>, is_terminal: bool) -> String {
    let header = ["ID", "KIND", "URL", "KEY", "STATUS", "MODELS", "LIMITS"];
    let rows = providers.into_iter().map(|provider| {
        let models: Vec<String> = provider.models.into_keys().collect();
        [
            provider.id,
            json_name(provider.kind),
            provider.base_url + &provider.proxy.map(|proxy| format!(" via {proxy}")).unwrap_or_default(),
            or_nothing(provider.api_key.unwrap_or_default()),
            match provider.status {
                ProviderStatus::Ready => "ready".to_owned(),
                ProviderStatus::NeedsReconfiguration => "needs reconfiguration".to_owned(),
            },
            if models.is_empty() { "all".to_owned() } else { models.join(" ") },
            or_nothing(limits(&provider.limits)),
        ]
    });
    table::render(header, rows, is_terminal)
}

fn limits(limits: &ProviderLimitsDocument) -> String {
    let ProviderLimitsDocument { rpm, tpm, itpm, otpm, concurrency, limit, time_window } = *limits;
    let named = [("rpm", rpm), ("tpm", tpm), ("itpm", itpm), ("otpm", otpm), ("concurrency", concurrency)];
    let named = named.into_iter().filter_map(|(name, limit)| Some(format!("{name}={}", limit?)));
    let window = limit.zip(time_window).map(|(limit, seconds)| format!("{limit}/{seconds}s"));
    named.chain(window).collect::<Vec<_>>().join(" ")
}

pub(super) fn routes(arguments: &RoutesArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    match arguments.command() {
        RoutesCommand::List => {
            let RouteList { routes } = reply.answer()?;
            let header = ["NAME", "PROVIDERS", "MODELS", "STRATEGY", "ON LIMIT"];
            let rows = routes.into_iter().map(|route| {
                let provider = |provider: &tollgate_api::RouteProviderDocument| {
                    let model = provider.model.as_ref().map(|model| format!("/{model}")).unwrap_or_default();
                    format!("{}{model}:{}:{}", provider.id, provider.priority, provider.weight)
                };
                let providers: Vec<String> = route.providers.iter().map(provider).collect();
                let is_alias = route.providers.iter().any(|provider| provider.model.is_some());
                let unlisted = if is_alias { route.name.as_str() } else { "all" };
                let models = if route.models.is_empty() { unlisted.to_owned() } else { route.models.join(" ") };
                [route.name, providers.join(" "), models, json_name(route.strategy), json_name(route.on_limit)]
            });
            Ok((table::render(header, rows, is_terminal), Verdict::Yes))
        }
        RoutesCommand::Put(route) => done(reply, &format!("saved route {}", route.name)),
        RoutesCommand::Remove { name } => done(reply, &format!("removed route {name}")),
    }
}

pub(super) fn rotated(reply: &Reply) -> Result<Rendered, Error> {
    let RotationAnswer { rotated } = reply.answer()?;
    Ok((format!("re-encrypted {rotated} keys with the first master key\n"), Verdict::Yes))
}
