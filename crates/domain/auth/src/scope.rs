//! Scopes, which define the parts of the API that a token may use.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Permission to use a part of the API.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Acquiring and settling units, and reporting calls.
    Acquire,
    /// Reading limits, buckets, statistics, metrics and alerts.
    Read,
    /// Full access, including configuration changes.
    Admin,
    /// Using job queues.
    Jobs,
    /// Calling LLM providers.
    Llm,
}

impl Scope {
    /// All scopes.
    pub const ALL: [Self; 5] = [Self::Acquire, Self::Read, Self::Admin, Self::Jobs, Self::Llm];

    /// Returns the name used in the API and the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Acquire => "acquire",
            Self::Read => "read",
            Self::Admin => "admin",
            Self::Jobs => "jobs",
            Self::Llm => "llm",
        }
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// The error for an unknown scope name.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("must be `acquire`, `read`, `admin`, `jobs` or `llm`")]
pub struct UnknownScope;

impl FromStr for Scope {
    type Err = UnknownScope;

    fn from_str(text: &str) -> Result<Self, UnknownScope> {
        Self::ALL.into_iter().find(|scope| scope.name() == text).ok_or(UnknownScope)
    }
}

/// A set of scopes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Scopes(u8);

impl Scopes {
    /// The empty set.
    pub const NONE: Self = Self(0);

    /// Returns whether the set contains `scope` or `admin`.
    pub fn allow(self, scope: Scope) -> bool {
        self.0 & (scope.bit() | Scope::Admin.bit()) != 0
    }

    /// Iterates over the explicitly granted scopes, in the order of [`Scope::ALL`].
    pub fn iter(self) -> impl Iterator<Item = Scope> {
        Scope::ALL.into_iter().filter(move |scope| self.0 & scope.bit() != 0)
    }

    /// Returns whether the set is empty.
    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }
}

impl FromIterator<Scope> for Scopes {
    fn from_iter<I: IntoIterator<Item = Scope>>(scopes: I) -> Self {
        Self(scopes.into_iter().fold(0, |bits, scope| bits | scope.bit()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_open_what_they_name_and_admin_opens_all() {
        let some = Scopes::from_iter([Scope::Read, Scope::Acquire]);
        assert_eq!(Scope::ALL.map(|scope| some.allow(scope)), [true, true, false, false, false]);
        assert_eq!(some.iter().collect::<Vec<_>>(), [Scope::Acquire, Scope::Read]);
        let admin = Scopes::from_iter([Scope::Admin]);
        assert!(Scope::ALL.into_iter().all(|scope| admin.allow(scope)));
        assert!(Scope::ALL.into_iter().all(|scope| !Scopes::NONE.allow(scope)));
    }

    #[test]
    fn scopes_are_read_as_they_are_written() {
        for scope in Scope::ALL {
            assert_eq!(scope.to_string().parse(), Ok(scope));
        }
        assert_eq!("Admin".parse::<Scope>(), Err(UnknownScope));
    }
}
