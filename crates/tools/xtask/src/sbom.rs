//! `cargo xtask sbom`: generates the binary's software bill of materials.

use std::fs;
use std::process::Command;

use anyhow::Result;

use crate::command::run;
use crate::prepare::{CargoTool, target, workspace};

/// Lists them in the CycloneDX format.
const CARGO_CYCLONEDX: CargoTool = CargoTool { name: "cargo-cyclonedx", version: "0.5.10" };

/// File that the tool writes beside each manifest of the workspace.
const WRITTEN: &str = "tollgate-components.json";

/// Writes `target/tollgate.cdx.json`: each crate in the binary, with version, licence, source and checksum.
pub fn list() -> Result<()> {
    let manifest = workspace().join("crates/tollgate/Cargo.toml");
    let name = WRITTEN.trim_end_matches(".json");
    let arguments = ["cyclonedx", "--quiet", "--format", "json", "--spec-version", "1.5", "--override-filename", name];
    run(Command::new(CARGO_CYCLONEDX.installed()?).args(arguments).arg("--manifest-path").arg(manifest))?;

    // Only the list of the binary is of use: it has the workspace's other crates in it.
    let list = target().join("tollgate.cdx.json");
    fs::rename(workspace().join("crates/tollgate").join(WRITTEN), &list)?;
    for folder in ["crates", "simulations"] {
        run(Command::new("find").arg(workspace().join(folder)).args(["-name", WRITTEN, "-delete"]))?;
    }
    println!("{} components in target/tollgate.cdx.json", fs::read_to_string(list)?.matches("\"bom-ref\"").count());
    Ok(())
}
