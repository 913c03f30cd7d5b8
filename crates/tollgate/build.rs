//! Records the commit and the target of the build, for `tollgate version`.

use std::env;
use std::path::Path;
use std::process::Command;

/// Names the commit where the sources come without `.git`, as in the build of an image.
const COMMIT_VARIABLE: &str = "SOURCE_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let commit = env::var(COMMIT_VARIABLE).ok().filter(|commit| !commit.is_empty()).or_else(checked_out);
    println!("cargo::rustc-env=BUILT_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    println!("cargo::rustc-env=BUILT_TARGET={}", env::var("TARGET").expect("cargo sets it"));
}

/// The commit that is checked out.
fn checked_out() -> Option<String> {
    // Sources that were unpacked inside another repository are not of its commit.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;

    // The reflog grows whenever HEAD moves. Cargo takes a missing file for one that has changed.
    let files = git(&["rev-parse", "--git-path", "HEAD", "--git-path", "logs/HEAD"])?;
    for file in files.lines().filter(|file| Path::new(file).exists()) {
        println!("cargo::rerun-if-changed={file}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
