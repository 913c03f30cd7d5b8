//! Handler for `GET /v1/prices`.

use std::sync::Arc;

use axum::extract::State;
use tollgate_api::{BuiltInPrice, PriceList, ProviderPrice};
use tollgate_api_service::ApiService;
use tollgate_config::{document_from_price, document_kind, documents_from_prices};
use tollgate_llm::{PRICES_DATE, PriceOverride, Provider, built_in_prices};

/// Lists the built-in model prices and the providers' overrides.
///
/// To override a price, set `prices` with `PATCH /v1/providers/{id}`.
#[cfg_attr(test, utoipa::path(get, path = "/v1/prices", responses((status = 200, description = "All prices", body = PriceList))))]
pub(crate) async fn list(State(api_service): State<Arc<ApiService>>) -> axum::Json<PriceList> {
    let built_in = built_in_prices().map(|(kind, model, prices)| BuiltInPrice {
        kind: document_kind(kind),
        model: model.to_owned(),
        prices: document_from_price(&prices),
    });
    let catalog = api_service.node().catalog();
    let overrides = catalog.providers().iter().flat_map(|(id, provider)| overrides(id, provider)).collect();
    axum::Json(PriceList { date: PRICES_DATE.to_owned(), built_in: built_in.collect(), overrides })
}

fn overrides(id: &str, provider: &Provider) -> Vec<ProviderPrice> {
    let entry = |source: &str, model: &str, prices| ProviderPrice {
        provider: id.to_owned(),
        model: model.to_owned(),
        source: source.to_owned(),
        prices,
    };
    let of_models = provider.models.iter().filter_map(|(name, model)| {
        let prices = PriceOverride { context_window: model.context_window, ..model.prices?.to_override() };
        Some(entry("models", name, document_from_price(&prices)))
    });
    of_models
        .chain(documents_from_prices(provider).into_iter().map(|(model, prices)| entry("prices", &model, prices)))
        .collect()
}
