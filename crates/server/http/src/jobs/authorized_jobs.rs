//! An extractor that gives handlers access to the batch service.

use std::sync::Arc;

use axum::Extension;
use axum::extract::FromRequestParts;
use axum::extract::rejection::ExtensionRejection;
use axum::http::request::Parts;
use tollgate_api_service::Permissions;
use tollgate_job_service::JobService;

/// The batch service, restricted to the caller's permissions.
pub(crate) struct AuthorizedJobs(pub(crate) JobService);

impl<S: Send + Sync> FromRequestParts<S> for AuthorizedJobs {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ExtensionRejection> {
        let Extension(jobs) = Extension::<Arc<JobService>>::from_request_parts(parts, state).await?;
        let Extension(permissions) = Extension::<Permissions>::from_request_parts(parts, state).await?;
        Ok(Self(jobs.open_for(permissions)))
    }
}
