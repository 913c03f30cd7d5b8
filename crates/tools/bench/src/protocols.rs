//! `cargo xtask bench protocols`: the cost of RESP, forward auth and Envoy's rate limit service beside their references.

pub(crate) mod forward_auth;
mod resp;
pub(crate) mod rls;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, ValueEnum, value_parser};

use crate::{binaries, row};

/// Every measurement runs with each of these numbers of keys.
const KEY_COUNTS: [(u32, &str); 2] = [(1, "one key"), (10_000, "10⁴ keys")];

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
        let mut rows = Vec::new();
        for (keys, title) in KEY_COUNTS {
            let measured = measure(&binary, keys, args.rounds)?.into_iter();
            rows.extend(measured.map(|row| row::Row { title: format!("{}, {title}", row.title), ..row }));
        }
        println!("\n{}", row::table(&rows));
    }
    Ok(())
}
