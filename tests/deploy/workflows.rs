//! Lints the GitHub workflows with actionlint.

use std::fs;

use tollgate_test_support::programs::{find, tool};
use tollgate_test_support::repository;

use crate::tools::run;

#[test]
fn actionlint_accepts_the_workflows_and_their_scripts() {
    // Without ShellCheck, actionlint silently skips the scripts.
    let (Some(mut actionlint), Some(shellcheck)) = (tool("actionlint"), find("shellcheck")) else { return };

    let folder = fs::read_dir(repository(".github/workflows")).expect("the folder exists");
    let workflows: Vec<_> = folder.map(|entry| entry.expect("the folder is readable").path()).collect();
    for name in ["ci.yml", "release.yml"] {
        assert!(workflows.iter().any(|workflow| workflow.ends_with(name)), "{name} is missing");
    }

    assert_eq!(run(actionlint.arg("-shellcheck").arg(shellcheck).args(workflows)), "");
}
