//! Checks the help and the commands in the manual against the parser, and generates the CLI reference.

use clap::{Arg, Command};
use tollgate_test_support::generated::{assert_page, code_list, table};
use tollgate_test_support::manual;

use super::{TOPICS, examples};
use crate::arguments::parser;

fn built() -> Command {
    let mut root = parser().disable_help_subcommand(true);
    root.build();
    root
}

fn with_subcommands(command: &Command) -> Vec<&Command> {
    std::iter::once(command).chain(command.get_subcommands().flat_map(with_subcommands)).collect()
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

/// Asserts that every call of `tollgate` in a shell script parses, and returns their number.
#[track_caller]
fn assert_calls_parse(script: &str) -> usize {
    let script = script.replace("\\\n", " ").replace("$n", "2").replace(" 2>", " >");
    let mut count = 0;
    for line in script.lines().filter(|line| line.contains("tollgate ")) {
        let spaced = line.replace(['(', ')', ';'], " ; ");
        let words = shlex::split(&spaced).unwrap_or_else(|| panic!("unbalanced quotes: {line}"));
        for command in words.split(|word| word.starts_with([';', '|', '&', '>', '<'])) {
            let is_preamble =
                |word: &&String| ["$", "do", "until", "while"].contains(&word.as_str()) || word.contains('=');
            let call: Vec<_> = command.iter().skip_while(is_preamble).collect();
            if call.first().is_some_and(|program| *program == "tollgate") {
                let error = parser().try_get_matches_from(call).err().filter(clap::Error::use_stderr);
                assert!(error.is_none(), "{line}\n{}", error.expect("there is one"));
                count += 1;
            }
        }
    }
    count
}

#[test]
fn every_command_is_in_one_topic() {
    let root = parser();
    let mut commands: Vec<_> = root.get_subcommands().map(Command::get_name).collect();
    let mut listed = TOPICS.map(|(_, names)| names).concat();
    commands.sort_unstable();
    listed.sort_unstable();
    assert_eq!(commands, listed);
}

#[test]
fn every_command_has_an_example_that_parses() {
    for command in with_subcommands(&built()) {
        let (name, script) = (full_name(command), examples(command).join("\n"));
        assert!(script.contains(name) && assert_calls_parse(&script) > 0, "`{name}` has no example");
    }
}

#[test]
fn every_command_in_the_manual_parses() {
    let blocks = manual::pages().into_iter().flat_map(|page| manual::code_blocks(&page));
    let scripts = blocks.filter(|block| ["sh", "console"].contains(&block.language.as_str()));
    assert!(scripts.map(|block| assert_calls_parse(&block.code)).sum::<usize>() > 0);
}

#[test]
#[should_panic(expected = "--lable")]
fn a_misspelled_flag_in_a_script_is_found() {
    assert_calls_parse("id=$(tollgate reserve chat --lable team=red | jq .)");
}

#[test]
fn the_reference_is_current() {
    let root = built();
    let index = TOPICS.map(|(topic, names)| {
        let links: Vec<_> = names.iter().map(|name| format!("[`{name}`](#tollgate-{name})")).collect();
        [topic.to_owned(), links.join(", ")]
    });
    let mut blocks = vec![table(["Topic", "Commands"], index), "## Global options".to_owned()];
    blocks.push(argument_table(root.get_arguments()));
    for (topic, names) in TOPICS {
        blocks.push(format!("## {topic}"));
        let commands = names.iter().filter_map(|name| root.find_subcommand(name)).flat_map(with_subcommands);
        blocks.extend(commands.flat_map(section));
    }
    assert_page("cli", &blocks);
}

fn section(command: &Command) -> Vec<String> {
    let about = command.get_long_about().or(command.get_about()).expect("a command has a description").to_string();
    let usage = command.clone().render_usage().to_string();
    let mut blocks = vec![
        format!("### `{}`", full_name(command)),
        about.split("\n\n").map(sentence).collect::<Vec<_>>().join("\n\n"),
        format!("Usage: `{}`", usage.trim_start_matches("Usage: ")),
        argument_table(
            command.get_arguments().filter(|argument| !argument.is_global_set() && argument.get_id() != "help"),
        ),
    ];
    for paragraph in command.get_after_help().expect("a command has examples").to_string().split("\n\n") {
        if paragraph.starts_with("Examples:") {
            // The sections of the subcommands show them.
            blocks
                .extend((!command.has_subcommands()).then(|| format!("```sh\n{}\n```", examples(command).join("\n"))));
        } else if paragraph.contains("\n  ") {
            blocks.push(format!("```text\n{paragraph}\n```"));
        } else {
            blocks.push(sentence(paragraph));
        }
    }
    blocks
}

fn argument_table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let row = |argument: &Arg| {
        let help = argument.get_long_help().or(argument.get_help()).expect("an argument has a description");
        // A default that clap does not apply is written into the help, in clap's notation.
        let help = help.to_string().replace(" [default: ", ". Default: ");
        let help = help.strip_suffix(']').filter(|text| !text.contains('[')).unwrap_or(&help);
        let mut text = help.split("\n\n").map(sentence).collect::<Vec<_>>().join(" ");
        if argument.get_action().takes_values() {
            let defaults = argument.get_default_values().iter().filter(|value| !value.is_empty());
            let facts = [
                ("Values", code_list(argument.get_possible_values().iter().map(|value| value.get_name()))),
                ("Default", code_list(defaults.map(|value| value.to_string_lossy()))),
                ("Variable", code_list(argument.get_env().map(|name| name.to_string_lossy()))),
            ];
            text.extend(
                facts.iter().filter(|(_, list)| !list.is_empty()).map(|(fact, list)| format!(" {fact}: {list}.")),
            );
        }
        [format!("`{argument}`"), text]
    };
    table(["Argument", "Description"], arguments.filter(|argument| !argument.is_hide_set()).map(row))
}

fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}
