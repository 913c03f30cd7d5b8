//! Validates the systemd unit and its example configuration.

use tollgate_test_support::binary;
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::programs::tool;

use crate::files::{deployed, read};
use crate::tools::{run, scratch, write};

const UNIT: &str = "systemd/tollgate.service";

#[test]
fn systemd_verifies_the_units_without_a_word() {
    let Some(mut analyze) = tool("systemd-analyze") else { return };
    let folder = scratch();
    let units = ["tollgate.service", "tollgate-backup.service", "tollgate-backup.timer"].map(|name| {
        let (unit, text) = (folder.path().join(name), read(&format!("systemd/{name}")));
        write(&unit, text.replace("/usr/bin/tollgate", &binary::path().to_string_lossy()));
        unit
    });

    // It exits with 0 on a setting that it does not know.
    let output = analyze.args(["verify", "--man=no"]).args(units).output().expect("it starts");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert!(output.status.success());
}

#[test]
fn the_exposure_of_the_unit_is_at_most_3_of_10() {
    let Some(mut analyze) = tool("systemd-analyze") else { return };
    run(analyze.args(["security", "--offline=true", "--threshold=30"]).arg(deployed(UNIT)));
}

#[test]
fn the_example_configuration_is_valid_with_its_commented_settings() {
    let is_prose = |line: &&str| line.starts_with("# ") && !line.starts_with("#  ");
    let example = read("systemd/tollgate.yaml");
    let lines: Vec<_> =
        example.lines().filter(|line| !is_prose(line)).map(|line| line.trim_start_matches('#')).collect();
    assert!(lines.contains(&"cluster:"));

    let folder = scratch();
    write(&folder.path().join("all.yaml"), lines.join("\n"));
    run(tollgate().args(["config", "check", "all.yaml"]).current_dir(&folder));
}

#[test]
fn a_target_that_wants_the_service_does_not_wait_for_it() {
    let folder = scratch();
    // This unit closes an ordering cycle if, and only if, the target waits for the service.
    write(
        &folder.path().join("later.target"),
        "[Unit]\nDefaultDependencies=no\nAfter=boot.target\nBefore=tollgate.service\n",
    );
    write(&folder.path().join("boot.target"), "[Unit]\nWants=tollgate.service later.target\n");
    let unit = read(UNIT).replace("/usr/bin/tollgate", &binary::path().to_string_lossy());

    for (unit, waits) in [(unit.replace("DefaultDependencies=no", ""), true), (unit, false)] {
        let Some(mut analyze) = tool("systemd-analyze") else { return };
        write(&folder.path().join("tollgate.service"), unit);
        let output =
            analyze.args(["verify", "--man=no"]).arg(folder.path().join("boot.target")).output().expect("it starts");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("ordering cycle"), waits, "{output:?}");
    }
}
