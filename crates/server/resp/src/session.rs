//! The identity and database of a connection, and the commands that change them: `AUTH`, `HELLO`, `CLIENT` and `SELECT`.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::time::Instant;
use tollgate_api_service::{
    AccessError, ApiService, Caller, Permissions, RedisClient, RejectionReason, redis_database,
};
use tollgate_auth::{Credential, Scope, Scopes};
use tollgate_limiter::TenantId;
use tollgate_listener::KeepIdle;
use tollgate_node::Author;
use tollgate_telemetry::FrontError;

use crate::arguments::{Keyword, integer, shown, unknown_subcommand};
use crate::command::CommandSpec;
use crate::departure::Departure;
use crate::error::CommandError;
use crate::frames::Words;
use crate::introspection::REDIS_VERSION;
use crate::keyed_buckets::KeyedBuckets;
use crate::libraries;
use crate::replies::Replies;
use crate::scripts::Scripts;

/// Maximum length of a client's name and of its library's, which the connection stores.
const MAX_NAME_BYTES: usize = 1_024;

/// The caller on one connection.
pub(crate) struct Session<'a> {
    api_service: &'a Arc<ApiService>,
    pub(crate) scripts: &'a Scripts,
    pub(crate) departure: &'a Departure<'a>,
    /// The scopes of clients without a token, if the port sets its own.
    anonymous: Option<Scopes>,
    id: u64,
    address: IpAddr,
    name: Vec<u8>,
    lib_name: Vec<u8>,
    identity: Identity,
    /// The name of the last valid token.
    token_name: Option<String>,
    pub(crate) database: u8,
    /// The buckets of the current identity and database.
    pub(crate) buckets: KeyedBuckets,
    /// Checks that the identity is still authorized. `None` if the client has yet to authenticate.
    pub(crate) keep_idle: Option<KeepIdle>,
}

enum Identity {
    /// The client has not authenticated.
    Anonymous,
    /// The credential of the last successful `AUTH`.
    Token(String),
    /// The token was revoked or has expired. Anonymous access would silently move the client to other buckets.
    Revoked,
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        api_service: &'a Arc<ApiService>,
        scripts: &'a Scripts,
        departure: &'a Departure<'a>,
        anonymous: Option<Scopes>,
        id: u64,
        address: IpAddr,
    ) -> Self {
        let buckets = KeyedBuckets::new(&Permissions::default(), 0, Instant::now());
        let is_open: KeepIdle = match anonymous {
            Some(scopes) => Arc::new(move || scopes.allow(Scope::Acquire)),
            None => while_authorized(api_service, None),
        };
        let keep_idle = is_open().then_some(is_open);
        Self {
            api_service,
            scripts,
            departure,
            anonymous,
            id,
            address,
            name: Vec::new(),
            lib_name: Vec::new(),
            identity: Identity::Anonymous,
            token_name: None,
            database: 0,
            buckets,
            keep_idle,
        }
    }

    /// The tenant of the current identity, which owns the scripts that it loads.
    pub(crate) fn tenant(&self) -> Option<TenantId> {
        self.buckets.counters().tenant()
    }

    /// Checks the caller against the current tokens.
    pub(crate) fn authorize(&mut self) -> Result<Permissions, CommandError> {
        match &self.identity {
            Identity::Anonymous => return self.permissions(None),
            Identity::Token(credential) => match self.permissions(Some(credential)) {
                Ok(permissions) => return Ok(permissions),
                Err(_) => self.identity = Identity::Revoked,
            },
            Identity::Revoked => {}
        }
        Err(CommandError::new(FrontError::Unauthorized, "NOAUTH", &"the token was revoked or has expired"))
    }

    /// Checks that `permissions` still holds.
    pub(crate) fn confirm(&self, permissions: &Permissions) -> Result<(), AccessError> {
        self.api_service.confirm_on_port(self.anonymous, permissions, self.caller(), Scope::Acquire)
    }

    /// Checks that the caller may change the counters of all tenants, and returns its name for the audit log.
    pub(crate) fn authorize_admin(&self) -> Result<Author, AccessError> {
        let permissions = self.api_service.authorize_on_port(self.anonymous, self.caller(), Scope::Admin)?;
        self.api_service.check_contact(self.caller())?;
        Ok(permissions.author(self.caller()))
    }

    fn caller(&self) -> Caller<'_> {
        let credential = if let Identity::Token(credential) = &self.identity { Some(&**credential) } else { None };
        Caller::Client { credential, address: self.address }
    }

    /// Writes the error for a command, and reports it to the operator if the client may now be admitting everything.
    #[cold]
    pub(crate) fn reject(&self, command: &[u8], error: &CommandError, replies: &mut Replies) {
        replies.error(self.api_service, error);
        let needs_cluster = command.split_at_checked("cluster ".len()).is_some_and(|(name, subcommand)| {
            name.eq_ignore_ascii_case(b"cluster ") && libraries::needs_cluster(&self.lib_name, subcommand)
        });
        if let Some(reason) = error.rejection.or(needs_cluster.then_some(RejectionReason::ClusterClient)) {
            self.report(command, reason);
        }
    }

    /// Reports a command to the operator, with what is known of its client.
    pub(crate) fn report(&self, command: &[u8], reason: RejectionReason) {
        let token = self.token_name.as_deref();
        let mut client = RedisClient { address: self.address, name: &self.name, lib_name: &self.lib_name, token };
        let mut command = command;
        // Anyone who reaches the port can raise these alerts, so they must not carry text of that client's choice.
        if reason.needs_no_token() && token.is_none() {
            (client.name, client.lib_name) = (b"", b"");
            let name = command.split(|byte| *byte == b' ').next().unwrap_or_default();
            command = CommandSpec::find(name).map_or("unknown", |spec| spec.name).as_bytes();
        }
        self.api_service.report_rejected(&shown(command), reason, &client);
    }

    /// The client's library from `CLIENT SETINFO lib-name`, or empty.
    pub(crate) fn lib_name(&self) -> &[u8] {
        &self.lib_name
    }

    fn permissions(&self, credential: Option<&str>) -> Result<Permissions, CommandError> {
        Ok(self.api_service.authorize_on_port(
            self.anonymous,
            Caller::Client { credential, address: self.address },
            Scope::Acquire,
        )?)
    }

    /// `AUTH [username] token`. The token alone identifies the caller.
    pub(crate) fn auth(&mut self, words: Words<'_>, replies: &mut Replies) -> Result<(), CommandError> {
        let (1..=2, Some(password)) = (words.len(), words.last()) else {
            return Err(CommandError::invalid("syntax error"));
        };
        self.authenticate(password)?;
        replies.status("OK");
        Ok(())
    }

    fn authenticate(&mut self, password: &[u8]) -> Result<(), CommandError> {
        // The API service would treat any other password as an anonymous caller.
        let Some(credential) = str::from_utf8(password).ok().filter(|text| Credential::is_claimed(text)) else {
            let reason = "the password must be a Tollgate token, which starts with tg_";
            return Err(CommandError::new(FrontError::Unauthorized, "WRONGPASS", &reason));
        };
        let permissions = self.permissions(Some(credential))?;
        self.buckets = KeyedBuckets::new(&permissions, self.database, Instant::now());
        self.token_name = permissions.token_name().map(str::to_owned);
        self.identity = Identity::Token(credential.to_owned());
        self.keep_idle = Some(while_authorized(self.api_service, Some(credential.to_owned())));
        Ok(())
    }

    /// `SELECT index`.
    pub(crate) fn select(&mut self, mut words: Words<'_>, replies: &mut Replies) -> Result<(), CommandError> {
        let database = database_index(words.next().unwrap_or_default())?;
        self.buckets = KeyedBuckets::new(&self.authorize()?, database, Instant::now());
        self.database = database;
        replies.status("OK");
        Ok(())
    }

    /// `HELLO [version [AUTH username token] [SETNAME name]]`.
    pub(crate) fn hello(&mut self, mut words: Words<'_>, replies: &mut Replies) -> Result<(), CommandError> {
        let is_resp3 = match words.next().map(integer) {
            None => replies.is_resp3,
            Some(Some(version @ 2..=3)) => version == 3,
            Some(Some(_)) => {
                return Err(CommandError::new(FrontError::Invalid, "NOPROTO", &"unsupported protocol version"));
            }
            Some(None) => return Err(CommandError::invalid("Protocol version is not an integer or out of range")),
        };
        let (mut password, mut name) = (None, None);
        while let Some(option) = words.next() {
            match (Keyword::new(option).as_bytes(), words.len()) {
                (b"auth", 2..) => password = words.nth(1),
                (b"setname", 1..) => name = words.next().map(client_name).transpose()?,
                _ => return Err(CommandError::invalid(format!("Syntax error in HELLO option '{}'", shown(option)))),
            }
        }

        // Unlike Redis, this needs no password, because clients greet a sentinel without one.
        if let Some(password) = password {
            self.authenticate(password)?;
        }
        if let Some(name) = name {
            self.name = name;
        }

        replies.is_resp3 = is_resp3;
        replies.map(7);
        replies.texts(&["server", "tollgate", "version", REDIS_VERSION, "proto"]);
        replies.integer(if is_resp3 { 3 } else { 2 });
        replies.bulk(b"id");
        replies.amount(self.id);
        replies.texts(&["mode", "standalone", "role", "master", "modules"]);
        replies.array(0);
        Ok(())
    }

    /// `CLIENT ID`, `GETNAME`, `SETNAME` and `SETINFO`.
    pub(crate) fn client(&mut self, mut words: Words<'_>, replies: &mut Replies) -> Result<(), CommandError> {
        let subcommand = words.next().unwrap_or_default();
        match (Keyword::new(subcommand).as_bytes(), words.next(), words.len()) {
            (b"id", None, _) => replies.amount(self.id),
            (b"getname", None, _) if self.name.is_empty() => replies.null(),
            (b"getname", None, _) => replies.bulk(&self.name),
            (b"setname", Some(name), 0) => {
                self.name = client_name(name)?;
                replies.status("OK");
            }
            (b"setinfo", Some(field), 1) if field.eq_ignore_ascii_case(b"lib-name") => {
                self.lib_name = words.flatten().take(MAX_NAME_BYTES).copied().collect();
                replies.status("OK");
            }
            (b"setinfo", Some(field), 1) if field.eq_ignore_ascii_case(b"lib-ver") => replies.status("OK"),
            _ => {
                // Client libraries probe for these features on every connection.
                let probes = ["maint_notifications", "setinfo", "capa"];
                let is_probe = probes.iter().any(|probe| subcommand.eq_ignore_ascii_case(probe.as_bytes()));
                let error = unknown_subcommand(subcommand, "ID, GETNAME, SETNAME, SETINFO");
                // People send these to inspect a server, and no limiter does.
                if matches!(Keyword::new(subcommand).as_bytes(), b"list" | b"info" | b"help") {
                    return Err(CommandError { rejection: None, ..error });
                }
                return Err(if is_probe { error.expected() } else { error });
            }
        }
        Ok(())
    }
}

fn while_authorized(api_service: &Arc<ApiService>, credential: Option<String>) -> KeepIdle {
    let api_service = Arc::clone(api_service);
    Arc::new(move || api_service.may_open(credential.as_deref(), Scope::Acquire))
}

/// Parses the argument of `SELECT`, with Redis's error messages.
fn database_index(word: &[u8]) -> Result<u8, CommandError> {
    let index = integer(word).ok_or_else(|| CommandError::invalid("value is not an integer or out of range"))?;
    if i32::try_from(index).is_err() {
        let (min, max) = (i32::MIN, i32::MAX);
        return Err(CommandError::invalid(format!("value is out of range, value must between {min} and {max}")));
    }
    redis_database(index)
        .ok_or_else(|| CommandError::invalid("DB index is out of range").reported_as(RejectionReason::Database))
}

fn client_name(name: &[u8]) -> Result<Vec<u8>, CommandError> {
    if name.len() > MAX_NAME_BYTES {
        return Err(CommandError::invalid(format!("Client names must be at most {MAX_NAME_BYTES} bytes.")));
    }
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(CommandError::invalid("Client names cannot contain spaces, newlines or special characters."));
    }
    Ok(name.to_vec())
}
