//! The access policy for clients without a token.

use crate::{Scope, Scopes, Tokens};

/// Permissions of a client that has no token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AnonymousAccess {
    /// These scopes, regardless of which tokens exist. By default, a node on a network address opens none.
    Always(Scopes),
    /// Full access until the first admin token is created. For nodes that listen only on loopback.
    OnLoopback,
}

impl AnonymousAccess {
    /// Returns the scopes of anonymous clients, given the cluster's tokens.
    pub fn scopes(self, tokens: &Tokens) -> Scopes {
        match self {
            Self::Always(scopes) => scopes,
            Self::OnLoopback if tokens.is_closed() => Scopes::NONE,
            Self::OnLoopback => Scopes::from_iter([Scope::Admin]),
        }
    }

    /// Returns whether anonymous clients must not call providers, whatever their scopes. By default they may only while
    /// no token is meant for that, because a placeholder such as `api_key="unused"` would bypass the token's budgets.
    pub fn requires_key(self, tokens: &Tokens) -> bool {
        let is_key = |scopes: Scopes| scopes.iter().any(|scope| matches!(scope, Scope::Llm | Scope::Jobs));
        !matches!(self, Self::Always(_)) && tokens.iter().any(|(_, token)| is_key(token.scopes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Credential, Token, TokenKey};

    #[test]
    fn a_node_is_open_until_there_is_a_token_for_changes() {
        let mut tokens = Tokens::default();
        let mut check = |scope: Option<Scope>, expected: [&[Scope]; 2]| {
            if let Some(scope) = scope {
                let text = Credential::generate(|| scope as u128);
                let credential = Credential::parse(&text).expect("it is one");
                let scopes = Scopes::from_iter([scope]);
                tokens.add(credential.id, Token::new(String::new(), scopes, 0, &credential, &TokenKey::new(&[0; 32])));
            }
            let always = AnonymousAccess::Always(Scopes::from_iter([Scope::Acquire]));
            let open = [AnonymousAccess::OnLoopback, always];
            let open = open.map(|access| access.scopes(&tokens).iter().collect::<Vec<_>>());
            assert_eq!(open, expected.map(<[_]>::to_vec), "with a token for {scope:?}");
        };
        let open = [&[Scope::Admin][..], &[Scope::Acquire]];
        check(None, open);
        check(Some(Scope::Acquire), open);
        check(Some(Scope::Admin), [&[], &[Scope::Acquire]]);
    }
}
