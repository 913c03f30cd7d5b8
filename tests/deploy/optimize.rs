//! Runs deploy/optimize.sh with stand-ins for the builds and tools.

use std::fs;
use std::process::Command;

use crate::tools::{copy_of_deploy, fake_program, try_run, write};

const TRAINING: &str =
    r#"echo train >>steps; counts=${LLVM_PROFILE_FILE%/*}; mkdir -p "$counts"; cp counted "$counts/1.profraw""#;

const SYMBOL: &str = "_ZN15tollgate_router17h01E";

/// The function's record in LLVM's text format. Its hash and its second counter both have many digits.
const COUNTED: &str = "_ZN15tollgate_router17h01E\n# Func Hash:\n855964230932623256\n# Counter Values:\n9999999999\n10124677341301842956\n\n";

struct Run {
    result: Result<String, String>,
    /// The steps that ran, and the profile that the last build received.
    steps: String,
}

/// `symbol` is the only function of the second build.
fn optimize(profdata_version: &str, training: &str, symbol: &str) -> Run {
    let copy = copy_of_deploy();
    let folder = copy.path();
    write(&folder.join("steps"), "");
    write(&folder.join("counted"), COUNTED);
    write(&folder.join("target/instrumented/counts/0.profraw"), "stale\n");

    fake_program(folder, "deploy/dist.sh", r#"echo "build $1" >>steps; [ $# -eq 1 ] || cat "$2" >>steps"#);
    fake_program(folder, "rustc", "echo 'LLVM version: 22.1.2'");
    fake_program(folder, "cargo", training);
    fake_program(folder, "nm", &format!("echo 0000 t {symbol}"));
    let merge = r#"while [ "$1" != --output ]; do shift; done; output=$2; shift 2; cat "$@" >"$output""#;
    let profdata = format!(r#"if [ "$1" = merge ]; then {merge}; else echo 'LLVM version {profdata_version}'; fi"#);
    let path = fake_program(folder, "profdata", &profdata);

    let mut script = Command::new(folder.join("deploy/optimize.sh"));
    let result = try_run(script.env("PATH", path).env("LLVM_PROFDATA", "profdata"));
    Run { result, steps: fs::read_to_string(folder.join("steps")).expect("it was created") }
}

#[test]
fn the_second_build_gets_the_plausible_counts_of_this_training() {
    let Run { result, steps } = optimize("22.1.0", TRAINING, SYMBOL);
    assert!(result.is_ok(), "{result:?}");
    let profile = COUNTED.replace("10124677341301842956", "0");
    assert_eq!(steps, format!("build --instrument\ntrain\nbuild --profile\n{profile}"));
}

#[test]
fn a_failed_or_empty_training_builds_no_binary() {
    for training in [format!("{TRAINING}; exit 1"), format!(": >counted; {TRAINING}")] {
        let Run { result, steps } = optimize("22.1.2", &training, SYMBOL);
        assert!(result.is_err(), "{training}");
        assert_eq!(steps, "build --instrument\ntrain\n");
    }
}

#[test]
fn another_llvm_version_is_rejected_before_the_first_build() {
    let Run { result, steps } = optimize("14.0.6", TRAINING, SYMBOL);
    assert!(result.is_err_and(|output| output.contains("needs llvm-profdata 22")));
    assert_eq!(steps, "");
}

#[test]
fn a_second_build_with_other_function_names_is_an_error() {
    let Run { result, .. } = optimize("22.1.2", TRAINING, &SYMBOL.replace("h01", "h02"));
    assert!(result.is_err_and(|output| output.contains("not guided")));
}
