//! The `auth` setting: permissions of clients without an API token.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use tollgate_auth::{Scope, Scopes};

/// The scopes that are open to clients without an API token.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Auth {
    /// On loopback, all scopes are open until an admin token exists. On any other address, none is.
    #[default]
    ByAddress,
    /// These scopes are always open. `auth: none` opens all scopes.
    Anonymous(Scopes),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "`none`, or a map such as `{anonymous: [acquire, read]}`")]
struct Anonymous {
    /// Scopes that clients can use without an API token. Required.
    anonymous: Vec<Scope>,
}

impl<'de> Deserialize<'de> for Auth {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AuthVisitor)
    }
}

struct AuthVisitor;

impl<'de> Visitor<'de> for AuthVisitor {
    type Value = Auth;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("`none`, or a map such as `{anonymous: [acquire, read]}`")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Auth, E> {
        match text {
            "none" => Ok(Auth::Anonymous(Scopes::from_iter([Scope::Admin]))),
            _ => Err(E::custom("must be `none`, or a map such as `{anonymous: [acquire, read]}`")),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Auth, A::Error> {
        let Anonymous { anonymous } = Anonymous::deserialize(MapAccessDeserializer::new(map))?;
        Ok(Auth::Anonymous(anonymous.into_iter().collect()))
    }
}
