//! Ignored tests that measure a release build and print a table.

use anyhow::Result;

use crate::command::{cargo, run_for_table};
use crate::prepare;

/// Runs one test of a suite in `tests/`, and prints its table.
pub fn print_table_of(suite: &str, test: &str) -> Result<()> {
    prepare::machine()?;
    let of_suite = ["test", "--release", "--locked", "-p", "tollgate", "--test", suite];
    run_for_table(cargo(of_suite).args(["--", "--exact", test, "--ignored", "--nocapture"]))
}
