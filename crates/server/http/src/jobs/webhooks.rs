//! `/v1/webhooks`.

use axum::Json;
use tollgate_api::WebhookSecretAnswer;

use super::desk::Desk;

/// The cluster's own secret, which signs news whose webhook has none of its own, as Standard Webhooks 1.0 has it.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/webhooks/secret",
    responses((status = 200, description = "The secret", body = WebhookSecretAnswer))
))]
pub(super) async fn secret(Desk(desk): Desk) -> Json<WebhookSecretAnswer> {
    Json(WebhookSecretAnswer { secret: desk.webhook_secret() })
}
