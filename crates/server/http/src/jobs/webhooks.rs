//! Handler for `GET /v1/webhooks/secret`, the default webhook signing secret.

use axum::Json;
use tollgate_api::WebhookSecretAnswer;

use super::authorized_jobs::AuthorizedJobs;

/// Returns the cluster's webhook signing secret.
///
/// It signs completion webhooks that have no secret of their own. Signatures follow Standard Webhooks 1.0.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/webhooks/secret",
    responses((status = 200, description = "The signing secret", body = WebhookSecretAnswer))
))]
pub(super) async fn secret(AuthorizedJobs(jobs): AuthorizedJobs) -> Json<WebhookSecretAnswer> {
    Json(WebhookSecretAnswer { secret: jobs.webhook_secret() })
}
