//! Checks that the commands, arguments, flags, values and environment variables in `-h` stay compatible.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tollgate_test_support::binary::tollgate;

use crate::fixture::{Fixture, output_of, replaced};
use crate::shape;
use crate::surface::{Surface, assert_compatible, assert_reported};

const HELP: &str = "help.json.xz";

/// The help text of each command, such as `tollgate limits put`.
type HelpTexts = BTreeMap<String, String>;

fn surface(texts: &HelpTexts) -> Surface {
    let mut surface = Surface::default();
    for (command, text) in texts {
        surface.offer(command);
        read_usage(&mut surface, command, text);

        let mut positions = 1..;
        for entry in entries(text) {
            if entry.starts_with('-') {
                read_flag(&mut surface, command, &entry);
            } else {
                let argument = format!("{command} argument {}", positions.next().expect("the range is endless"));
                surface.offer(&argument);
                read_values(&mut surface, &argument, &entry);
            }
        }
    }
    surface
}

/// The entries for arguments and flags, each joined into one line.
fn entries(text: &str) -> Vec<String> {
    let mut entries = Vec::<String>::new();
    for section in text.split("\n\n").filter(|section| !section.starts_with("Examples:")) {
        let mut is_in_entry = false;
        for line in section.lines().skip(1) {
            // Clap indents an entry by two columns, or by six if it has no short flag, and descriptions by more.
            let indent = line.len() - line.trim_start().len();
            if (2..=6).contains(&indent) {
                is_in_entry = line.trim_start().starts_with(['-', '<', '[']);
                entries.extend(is_in_entry.then(|| line.trim().to_owned()));
            } else if let Some(entry) = entries.last_mut().filter(|_| is_in_entry) {
                *entry = format!("{entry}  {}", line.trim());
            }
        }
    }
    entries
}

/// Reads what is required from a line such as `Usage: tollgate settle [OPTIONS] --actual <UNITS> <RESERVATION>`.
fn read_usage(surface: &mut Surface, command: &str, text: &str) {
    let usage = text.lines().find_map(|line| line.strip_prefix("Usage: ")).expect("the help has a usage line");
    let mut words = usage.split(' ').peekable();
    let mut positions = 1..;
    while let Some(word) = words.next() {
        let required = if word.starts_with('-') {
            words.next_if(|value| value.starts_with('<'));
            word.to_owned()
        } else if word == "<COMMAND>" {
            "subcommand".to_owned()
        } else if word.starts_with('<') {
            format!("argument {}", positions.next().expect("the range is endless"))
        } else {
            continue;
        };
        surface.demand(format!("{command} {required} is required"), command);
    }
}

/// Reads an entry such as `-o, --out <FILE>  Description [env: NAME=]`.
fn read_flag(surface: &mut Surface, command: &str, entry: &str) {
    let syntax = entry.split("  ").next().expect("a split has a first part");
    let names: Vec<_> = syntax.split([' ', ',', '[', '.']).filter(|word| word.starts_with('-')).collect();
    let (long, short) = names.split_last().expect("the entry starts with a dash");
    let flag = format!("{command} {long}");

    surface.offer(&flag);
    surface.offer(format!("{flag} takes {}", if syntax.contains('<') { "a value" } else { "no value" }));
    short.iter().for_each(|short| surface.offer(format!("{flag} has the short form {short}")));
    if let Some(variable) = annotation(entry, "env").and_then(|text| text.split('=').next()) {
        surface.offer(format!("{flag} reads {variable}"));
    }
    read_values(surface, &flag, entry);
}

fn read_values(surface: &mut Surface, item: &str, entry: &str) {
    for value in annotation(entry, "possible values").into_iter().flat_map(|values| values.split(',')) {
        surface.offer(format!("{item} accepts {}", value.trim()));
    }
}

/// The text of an annotation such as `[env: text]`.
fn annotation<'a>(entry: &'a str, name: &str) -> Option<&'a str> {
    Some(entry.split_once(&format!("[{name}: "))?.1.split_once(']')?.0)
}

/// The help of those `commands` that the binary still has.
fn current<'a>(commands: impl Iterator<Item = &'a String>) -> HelpTexts {
    let help = |command: &String| {
        let output = tollgate().args(command.split(' ').skip(1)).arg("-h").output().expect("the binary starts");
        let text = String::from_utf8(output.stdout).expect("the help is UTF-8");
        // If the parent takes the name of a removed subcommand as an argument, it prints its own help.
        text.contains(&format!("Usage: {command}")).then(|| (command.clone(), text))
    };
    commands.filter_map(help).collect()
}

#[test]
fn commands_and_flags_are_compatible() {
    let recorded: HelpTexts = Fixture::BASELINE.json(HELP);
    let breaks = surface(&recorded).breaks_in(&surface(&current(recorded.keys())));
    assert_compatible("the command line", Fixture::BASELINE.0, &breaks);
}

#[test]
fn the_version_keeps_its_fields() {
    // Each release lists the formats that it has.
    let mut recorded: Value = Fixture::BASELINE.json("version.json");
    recorded["formats"] = json!({});

    let shape = |text: &str| shape::of_body("tollgate version --json", text);
    let breaks = shape(&recorded.to_string()).breaks_in(&shape(&output_of(tollgate().args(["version", "--json"]))));
    assert_compatible("the version", Fixture::BASELINE.0, &breaks);
}

#[test]
fn a_command_that_the_binary_lacks_is_reported() {
    let mut recorded: HelpTexts = Fixture::BASELINE.json(HELP);
    recorded.retain(|command, _| command == "tollgate limits");
    recorded.insert("tollgate limits rename".to_owned(), "Usage: tollgate limits rename".to_owned());
    let breaks = surface(&recorded).breaks_in(&surface(&current(recorded.keys())));
    assert_eq!(breaks, ["removed or changed: tollgate limits rename"]);
}

#[test]
fn planted_breaks_are_reported_and_additions_pass() {
    let recorded: HelpTexts = Fixture::BASELINE.json(HELP);
    let before = surface(&recorded);
    for (command, from, to, expected) in [
        ("serve", "--data <DIR>", "--directory <DIR>", "removed or changed: tollgate serve --data"),
        ("serve", "--data <DIR>", "--data", "removed or changed: tollgate serve --data takes a value"),
        ("serve", "-h, --help", "    --help", "removed or changed: tollgate serve --help has the short form -h"),
        ("health", "TOLLGATE_URL", "URL", "removed or changed: tollgate health --url reads TOLLGATE_URL"),
        ("completions", "fish, ", "", "removed or changed: tollgate completions argument 1 accepts fish"),
        ("limits put", "  <FILE>  YAML", "", "removed or changed: tollgate limits put argument 1"),
        ("limits put", "[OPTIONS] <FILE>", "<FILE> <NAME>", "new: tollgate limits put argument 2 is required"),
        ("serve", "[OPTIONS]", "[OPTIONS] --data <DIR>", "new: tollgate serve --data is required"),
        ("serve", "--data <DIR>", "--more  Another flag\n  -d, --data <PATH>", ""),
        ("completions", "fish, ", "fish, nu, ", ""),
    ] {
        let mut changed = recorded.clone();
        let text = changed.get_mut(&format!("tollgate {command}")).expect("the command is recorded");
        *text = replaced(text, from, to);
        assert_reported(&before.breaks_in(&surface(&changed)), expected);
    }
}
