//! Arranges the help: commands are grouped by topic, and each subcommand shows its own examples.

#[cfg(test)]
mod tests;

use clap::Command;

/// The heading and the commands of each topic.
const TOPICS: [(&str, &[&str]); 9] = [
    ("Node commands", &["serve", "demo", "config", "health", "drain"]),
    ("Decision commands", &["acquire", "peek", "reserve", "settle"]),
    ("Limit commands", &["limits", "buckets", "counters", "usage", "what-if", "replay", "redis"]),
    ("LLM proxy commands", &["providers", "routes", "prices", "keys", "budget", "spend", "example-provider"]),
    ("Batch job commands", &["queues", "batches", "workers"]),
    ("Cluster commands", &["cluster", "doctor", "backup", "restore", "recover", "mode", "sizing"]),
    ("Monitoring commands", &["stats", "analytics", "alerts"]),
    ("Security commands", &["tokens", "secrets", "audit"]),
    ("Other commands", &["completions", "man", "version"]),
];

/// Applies the arrangement to the top-level command.
pub(crate) fn arrange(root: Command) -> Command {
    let template = template(&root);
    root.help_template(template).mut_subcommands(pass_examples_down)
}

/// Builds the top-level help. clap can list subcommands only under a single heading.
fn template(root: &Command) -> String {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();

    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (topic, names) in TOPICS {
        text += &format!("\n{header}{topic}:{header:#}\n");
        for name in names {
            let about = root.find_subcommand(name).and_then(Command::get_about).expect("a topic lists real commands");
            text += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    text + &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

/// Gives each subcommand that has no examples those of its parent that call it.
fn pass_examples_down(parent: Command) -> Command {
    let (name, examples) = (parent.get_name().to_owned(), examples(&parent));
    parent.mut_subcommands(|command| {
        if command.get_after_help().is_some() {
            return command;
        }
        let call = format!("tollgate {name} {} ", command.get_name());
        let own = examples.iter().filter(|line| format!("{line} ").contains(&call));
        command.after_help(own.fold("Examples:".to_owned(), |text, line| text + "\n  " + line))
    })
}

/// Returns the lines under `Examples:` in the help of a command.
fn examples(command: &Command) -> Vec<String> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let lines = text.lines().skip_while(|line| *line != "Examples:").skip(1);
    lines.map_while(|line| line.strip_prefix("  ")).map(str::to_owned).collect()
}
