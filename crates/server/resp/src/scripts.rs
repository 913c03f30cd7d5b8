//! `SCRIPT`, and the arguments of `EVAL` and `EVALSHA`.

use bytes::Bytes;
use tollgate_api_service::RejectionReason;
use tollgate_counters::{Script, ScriptCall};
use tollgate_limiter::TenantId;
use tollgate_scripts::Digest;
use tollgate_telemetry::FrontError;

use crate::arguments::{Keyword, integer, is_flush_mode, shown};
use crate::error::CommandError;
use crate::frames::Words;
use crate::replies::Replies;
use crate::script_store::ScriptStore;

/// The commands on scripts of one Redis port.
pub(crate) struct Scripts {
    /// `None` if scripts are turned off.
    store: Option<ScriptStore>,
}

/// The form of a command that runs a script.
#[derive(Clone, Copy)]
pub(crate) struct Eval {
    /// True if it names the script by its digest.
    pub(crate) is_by_hash: bool,
    pub(crate) is_read_only: bool,
}

impl Scripts {
    pub(crate) fn new(store: Option<ScriptStore>) -> Self {
        Self { store }
    }

    /// Parses `script|digest numkeys key… argument…`, and returns the keys and the call. The caller sets the positions
    /// of the keys. Peers are not queried again for a digest in `missed`.
    pub(crate) async fn call<'a>(
        &self,
        tenant: Option<TenantId>,
        eval: Eval,
        mut words: Words<'a>,
        missed: &mut Vec<Digest>,
    ) -> Result<(Vec<&'a [u8]>, ScriptCall), CommandError> {
        let (store, name) = (self.store()?, words.next().unwrap_or_default());
        let count = words.next().and_then(integer);
        let count = count.ok_or_else(|| CommandError::invalid("value is not an integer or out of range"))?;
        let count = usize::try_from(count).map_err(|_| CommandError::invalid("Number of keys can't be negative"))?;
        if count > words.len() {
            return Err(CommandError::invalid("Number of keys can't be greater than number of args"));
        }

        let script = match eval.is_by_hash {
            true => find(store, tenant, name, missed).await.ok_or_else(no_script)?,
            false => load(store, tenant, name).await?.1,
        };
        let names: Vec<_> = words.by_ref().take(count).collect();
        let keys = names.iter().map(|name| (Bytes::copy_from_slice(name), 0)).collect();
        let arguments = words.map(Bytes::copy_from_slice).collect();
        Ok((names, ScriptCall { script, keys, arguments, is_read_only: eval.is_read_only }))
    }

    /// `SCRIPT LOAD`, `EXISTS`, `FLUSH` and `KILL`.
    pub(crate) async fn serve(
        &self,
        tenant: Option<TenantId>,
        mut words: Words<'_>,
        replies: &mut Replies,
    ) -> Result<(), CommandError> {
        let (store, subcommand) = (self.store()?, words.next().unwrap_or_default());
        match (Keyword::new(subcommand).as_bytes(), words.len()) {
            (b"load", 1) => {
                let (digest, _) = load(store, tenant, words.next().unwrap_or_default()).await?;
                replies.bulk(digest.to_string().as_bytes());
            }
            (b"exists", count @ 1..) => {
                let (mut found, mut missed) = (Vec::with_capacity(count), Vec::new());
                for name in words {
                    found.push(find(store, tenant, name, &mut missed).await.is_some().into());
                }
                replies.integers(&found);
            }
            (b"flush", _) => {
                if !is_flush_mode(words) {
                    return Err(CommandError::invalid("SCRIPT FLUSH only support SYNC|ASYNC option"));
                }
                store.flush(tenant).await;
                replies.status("OK");
            }
            // A script ends by its bounds before anyone could notice it.
            (b"kill", 0) => {
                return Err(CommandError::new(FrontError::Invalid, "NOTBUSY", &"No scripts in execution right now."));
            }
            (b"load" | b"exists" | b"kill", _) => {
                return Err(CommandError::arity(&format!("script|{}", shown(subcommand).to_lowercase())));
            }
            _ => {
                let reason =
                    format!("unknown subcommand '{}'; supported: LOAD, EXISTS, FLUSH, KILL", shown(subcommand));
                return Err(CommandError::unsupported(reason));
            }
        }
        Ok(())
    }

    fn store(&self) -> Result<&ScriptStore, CommandError> {
        self.store.as_ref().ok_or_else(|| {
            // After the code `ERR`, phpredis would return `false` instead of throwing.
            let reason = "scripts are turned off on this node; set `scripts: true` in its configuration";
            CommandError::new(FrontError::Invalid, "NOPERM", &reason).reported_as(RejectionReason::ScriptsDisabled)
        })
    }
}

async fn find(store: &ScriptStore, tenant: Option<TenantId>, name: &[u8], missed: &mut Vec<Digest>) -> Option<Script> {
    let digest = Digest::parse(name)?;
    match store.get(tenant, digest) {
        Some(script) => Some(script),
        // A silent peer delays each query.
        None if missed.contains(&digest) => None,
        None => {
            let script = Box::pin(store.fetch(tenant, digest)).await;
            if script.is_none() {
                missed.push(digest);
            }
            script
        }
    }
}

async fn load(store: &ScriptStore, tenant: Option<TenantId>, source: &[u8]) -> Result<(Digest, Script), CommandError> {
    let digest = Digest::of(source);
    if let Some(script) = store.get(tenant, digest) {
        return Ok((digest, script));
    }

    tollgate_scripts::check(source)
        .map_err(|error| CommandError::invalid(error).reported_as(RejectionReason::ScriptFailed))?;
    let script = Script { source: Bytes::copy_from_slice(source) };
    Box::pin(store.publish(tenant, script.clone())).await;
    Ok((digest, script))
}

/// Clients try a digest first, and send the source after this error.
fn no_script() -> CommandError {
    CommandError::new(FrontError::Invalid, "NOSCRIPT", &"No matching script. Please use EVAL.").expected()
}
