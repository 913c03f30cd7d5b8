//! The tenants of lanes.
//!
//! A lane belongs to its prefix, or to a [`Tenant`] if several tenants share the prefix. The messages between nodes have
//! no field for it, so the tenant is a suffix of the endpoint in a [`LaneName`] and a label in a [`BatchRequest`]. Both
//! contain `@`, which is invalid in the endpoints and label names of clients.

use tollgate_limiter::{Key, LimitName, TenantId};
use tollgate_node::Label;

use crate::request::{BatchRequest, LaneName};

const LABEL: &str = "@tenant";

/// Hexadecimal digits of a tenant's ID.
const DIGITS: usize = 16;

/// A tenant that has its own lanes under a shared prefix.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Tenant(String);

impl Tenant {
    /// The ID, in hexadecimal digits. Jobs store it.
    pub fn id(&self) -> &str {
        &self.0
    }

    /// Derives the tenant from the strings that identify it. The result is the same on every node.
    pub fn new<'a>(identity: impl IntoIterator<Item = &'a str>) -> Self {
        let name = LimitName::new("tenant").expect("a valid name");
        let hash = Key::of_bucket("", &name, identity.into_iter().map(Some)).bits() as u64;
        Self(format!("{hash:0DIGITS$x}"))
    }
}

impl LaneName {
    /// Returns the tenant's own lane for this prefix and endpoint.
    #[must_use]
    pub fn for_tenant(self, tenant: Option<&Tenant>) -> Self {
        let Some(Tenant(id)) = tenant else { return self };
        Self { endpoint: format!("{}@{id}", self.endpoint), ..self }
    }

    /// Returns the tenant, or `None` if the lane belongs to its prefix.
    pub fn tenant(&self) -> Option<Tenant> {
        split(&self.endpoint).map(|(_, id)| Tenant(id.to_owned()))
    }

    /// Returns the owner whose share of a table the lane uses: its tenant, or else its prefix.
    pub(crate) fn owner(&self) -> &str {
        suffix(&self.endpoint).unwrap_or(&self.prefix)
    }

    /// Returns the endpoint without the tenant.
    pub fn plain_endpoint(&self) -> &str {
        split(&self.endpoint).map_or(&self.endpoint, |(endpoint, _)| endpoint)
    }
}

impl BatchRequest {
    /// Assigns the request to the tenant's own lane.
    #[must_use]
    pub fn for_tenant(mut self, tenant: Option<Tenant>) -> Self {
        if let Some(Tenant(id)) = tenant {
            let place = self.labels.partition_point(|(name, _)| name.as_str() < LABEL);
            self.labels.insert(place, (LABEL.to_owned(), id));
        }
        self
    }

    /// Returns the owner whose share of buckets the request uses: its tenant, or else its prefix.
    pub(crate) fn owner(&self) -> TenantId {
        TenantId::of(self.labels.iter().find(|(name, _)| name == LABEL).map_or(&self.lane.prefix, |(_, id)| id))
    }

    /// Returns the caller's labels, without the tenant.
    pub(crate) fn plain_labels(&self) -> Vec<Label<'_>> {
        self.labels.iter().filter(|(name, _)| name != LABEL).map(|(name, value)| (name.into(), value.into())).collect()
    }

    /// Returns the lane that holds the request's queue, breaker and sizes.
    pub(crate) fn tenant_lane(&self) -> LaneName {
        let tenant = self.labels.iter().find(|(name, _)| name == LABEL).map(|(_, id)| Tenant(id.clone()));
        self.lane.clone().for_tenant(tenant.as_ref())
    }
}

/// Returns the owner of a lane, given its name as text: its tenant, or else its prefix.
pub fn owner_of(lane: &str) -> &str {
    suffix(lane).unwrap_or_else(|| lane.split_once(':').map_or(lane, |(prefix, _)| prefix))
}

/// Returns the tenant's ID with its leading `@`, so that it cannot collide with a prefix.
fn suffix(name: &str) -> Option<&str> {
    split(name).map(|(plain, _)| &name[plain.len()..])
}

/// Splits off the tenant's ID. The name of a model may contain `@` too.
fn split(name: &str) -> Option<(&str, &str)> {
    name.rsplit_once('@').filter(|(_, id)| id.len() == DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
