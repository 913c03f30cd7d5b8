//! The problems of a provider's key or account, which no retry solves.

/// Why a provider fails calls until an operator acts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AccountProblem {
    /// The API key is invalid, expired or blocked.
    KeyRejected,
    /// The account has no credit left.
    NoCredit,
    /// The account, project or key has reached a spend limit or a daily quota.
    SpendLimit,
    /// The account is disabled, or may not use the API.
    Disabled,
    /// A node cannot decrypt the API key.
    KeyUnreadable,
    /// The provider's URL redirects.
    Redirected,
}

impl AccountProblem {
    const ALL: [Self; 6] =
        [Self::KeyRejected, Self::NoCredit, Self::SpendLimit, Self::Disabled, Self::KeyUnreadable, Self::Redirected];

    /// Returns the name in alerts and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::KeyRejected => "key_rejected",
            Self::NoCredit => "no_credit",
            Self::SpendLimit => "spend_limit",
            Self::Disabled => "account_disabled",
            Self::KeyUnreadable => "key_unreadable",
            Self::Redirected => "redirected",
        }
    }

    /// Looks up a problem by its name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|problem| problem.name() == name)
    }
}
