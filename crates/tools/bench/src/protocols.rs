//! `cargo xtask bench protocols`: the cost of RESP, forward auth and Envoy's rate limit service.

pub(crate) mod forward_auth;
pub(crate) mod keys;
mod resp;
pub(crate) mod rls;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, ValueEnum, value_parser};

use crate::{binaries, row};

/// Options of `cargo xtask bench protocols`.
#[derive(Args)]
pub(crate) struct ProtocolsArgs {
    /// Measure this server binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measure only this protocol.
    #[arg(long)]
    only: Option<Protocol>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Protocol {
    Resp,
    ForwardAuth,
    Rls,
}

/// Prints a table for each protocol.
pub(crate) fn protocols(args: &ProtocolsArgs) -> Result<()> {
    let binary = binaries::server(args.binary.as_deref())?;
    for protocol in Protocol::value_variants().iter().filter(|each| args.only.is_none_or(|only| only == **each)) {
        let measure = match protocol {
            Protocol::Resp => resp::measure,
            Protocol::ForwardAuth => forward_auth::measure,
            Protocol::Rls => rls::measure,
        };
        println!("\n{}", row::table(&measure(&binary, args.rounds)?));
    }
    Ok(())
}
