//! The generated sections of the benchmarks page.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use xtask::history::git;

pub(crate) const PAGE: &str = "docs/reference/benchmarks.md";

/// Replaces the text between the markers that name `command`.
pub(crate) fn update(workspace: &Path, command: &str, section: &str) -> Result<()> {
    let page = workspace.join(PAGE);
    fs::write(&page, replace_section(&fs::read_to_string(&page)?, command, section)?)?;
    println!("Updated {}.", page.display());
    Ok(())
}

fn replace_section(page: &str, command: &str, section: &str) -> Result<String> {
    let (begin, end) = (format!("<!-- BEGIN {command} -->\n"), format!("<!-- END {command} -->"));
    let (before, rest) = page.split_once(&begin).with_context(|| format!("{PAGE} lacks the marker {begin}"))?;
    let (_, after) = rest.split_once(&end).with_context(|| format!("{PAGE} lacks the marker {end}"))?;
    Ok([before, &begin, section, &end, after].concat())
}

/// The last commit that changed the code, followed by `-dirty` if the code has uncommitted changes.
pub(crate) fn commit() -> Result<String> {
    let of_code = |arguments: &[&str]| git(&[arguments, &["--", "crates", "Cargo.toml", "Cargo.lock"]].concat());
    let suffix = if of_code(&["status", "--porcelain"])?.is_empty() { "" } else { "-dirty" };
    Ok(of_code(&["log", "-1", "--format=%h"])?.trim().to_owned() + suffix)
}

/// The number and model of this machine's cores.
pub(crate) fn hardware() -> Result<String> {
    let processors = fs::read_to_string("/proc/cpuinfo")?;
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model);
    Ok(format!("{} cores ({model})", std::thread::available_parallelism()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_section_of_the_command_is_replaced() {
        let page = "<!-- BEGIN a b -->\nother<!-- END a b --><!-- BEGIN a -->\nold<!-- END a -->z";
        assert_eq!(replace_section(page, "a", "new").unwrap(), page.replace("old", "new"));
        assert!(replace_section("<!-- END a --><!-- BEGIN a -->\n", "a", "new").is_err());
    }
}
