//! The tenants of batches and files.

/// The prefix of a tenant, which is stored as `prefix` or `prefix@id`.
pub fn tenant_prefix(tenant: &str) -> &str {
    tenant.split_once('@').map_or(tenant, |(prefix, _)| prefix)
}
