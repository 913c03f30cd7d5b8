//! `cargo xtask bench scale`: CPU, tail latency and memory of one node with many buckets and background work.
#![expect(clippy::disallowed_methods, reason = "it waits in real time, and has no runtime")]

mod cpu;
mod flood;
mod hashes;
mod memory;
pub(crate) mod node;
mod plans;
mod replacements;
mod sampling;
mod tails;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, ValueEnum};
use xtask::prepare::workspace;

use crate::{binaries, page, row};

/// Options of `cargo xtask bench scale`.
#[derive(Args)]
pub(crate) struct ScaleArgs {
    /// Measure this server binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Run only this part.
    #[arg(long)]
    only: Option<Part>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Part {
    Cpu,
    Tails,
    Memory,
    Replacements,
    Flood,
    Hashes,
    Plans,
}

impl Part {
    /// The name of its section on the benchmarks page.
    fn command(self) -> &'static str {
        match self {
            Self::Cpu => "cargo xtask bench scale --only cpu",
            Self::Tails => "cargo xtask bench scale --only tails",
            Self::Memory => "cargo xtask bench scale --only memory",
            Self::Replacements => "cargo xtask bench scale --only replacements",
            Self::Flood => "cargo xtask bench scale --only flood",
            Self::Hashes => "cargo xtask bench scale --only hashes",
            Self::Plans => "cargo xtask bench scale --only plans",
        }
    }
}

/// Prints a table for each part, and writes it to the documentation.
pub(crate) fn scale(args: &ScaleArgs) -> Result<()> {
    let commit = page::commit()?;
    let binary = binaries::server(args.binary.as_deref())?;
    for part in Part::value_variants().iter().filter(|part| args.only.is_none_or(|only| only == **part)) {
        let rows = match part {
            Part::Cpu => cpu::measure(&binary)?,
            Part::Tails => tails::measure(&binary)?,
            Part::Memory => memory::measure(&binary)?,
            Part::Replacements => replacements::measure(&binary)?,
            Part::Flood => flood::measure(&binary)?,
            Part::Hashes => hashes::measure(&binary)?,
            Part::Plans => plans::measure(&binary)?,
        };
        let table = row::table(&rows);
        println!("\n{table}");
        let caption = format!("Measured at commit `{commit}` on {}.", page::hardware()?);
        page::update(&workspace(), part.command(), &format!("\n{table}\n{caption}\n\n"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_a_section_for_each_part() {
        let text = std::fs::read_to_string(workspace().join(page::PAGE)).unwrap();
        for command in Part::value_variants().iter().map(|part| part.command()) {
            assert!(text.contains(&format!("<!-- BEGIN {command} -->\n")), "{command}");
            assert!(text.contains(&format!("<!-- END {command} -->")), "{command}");
        }
    }
}
