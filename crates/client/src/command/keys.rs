//! `tollgate keys` and `tollgate budget`.

use std::io::{self, Write};

use clap::{Args, Subcommand};
use tollgate_api::{BudgetAnswer, KeyAnswer, KeyChange, KeyRequest, KeyRotation};

use super::arguments::{Connection, milliseconds_or_none};
use super::outcome::Outcome;
use super::rendering::keys as text;
use crate::Error;
use crate::call::Call;
use crate::reply::Reply;

const KEYS_EXAMPLES: &str = "\
Examples:
  tollgate keys create --team search --budget '$500/month' --tpm 100000 --models 'gpt-*'
  tollgate keys create --team support --name chat --team-budget '$2000/month' --user-budget '$1/day'
  tollgate keys list
  tollgate keys show search
  tollgate keys update search --budget '$800/month' --remove tpm
  tollgate keys rotate search --models 'gpt-*,claude-*'
  tollgate keys revoke search

Put amounts in single quotes, so that the shell leaves the dollar sign alone.";

const BUDGET_EXAMPLES: &str = "\
Examples:
  TOLLGATE_TOKEN=\"$KEY\" tollgate budget
  TOLLGATE_TOKEN=\"$KEY\" tollgate budget --user 42 --json";

/// Arguments of `keys`.
#[derive(Args, Clone, Debug)]
#[command(after_help = KEYS_EXAMPLES)]
pub struct KeysArguments {
    #[command(subcommand)]
    command: Option<KeysCommand>,
}

#[derive(Clone, Debug, Subcommand)]
enum KeysCommand {
    /// List keys and the usage of their budgets
    List {
        /// List only this team's keys
        #[arg(long)]
        team: Option<String>,
    },
    /// Create a key with its budgets and rate limits
    ///
    /// Prints the secret, which cannot be retrieved later. A summary goes to standard error.
    Create {
        /// Team that owns the key
        #[arg(long)]
        team: String,
        /// Unique name [default: the team's name, with a number if that is taken]
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        limits: LimitFlags,
        #[command(flatten)]
        secret: SecretFlags,
        /// Also allow batch jobs
        #[arg(long)]
        jobs: bool,
    },
    /// Show a key and every limit that applies to it
    Show {
        /// Name of the key
        name: String,
    },
    /// Change a key's limits and keep their usage
    Update {
        /// Name of the key
        name: String,
        #[command(flatten)]
        limits: LimitFlags,
        /// Limit to remove: tpm, rpm, or a budget such as month, user-day or team-week (repeatable)
        #[arg(long, value_name = "LIMIT", value_delimiter = ',')]
        remove: Vec<String>,
    },
    /// Replace a key's secret, and optionally its models and lifetime
    ///
    /// Prints the new secret. The key keeps its limits and their usage.
    Rotate {
        /// Name of the key
        name: String,
        #[command(flatten)]
        secret: SecretFlags,
    },
    /// Revoke a key and delete its limits
    Revoke {
        /// Name of the key
        name: String,
    },
}

#[derive(Args, Clone, Debug)]
struct LimitFlags {
    /// Budget of this key alone per day, week or month, such as '$500/month' (repeatable)
    #[arg(long, value_name = "BUDGET")]
    budget: Vec<String>,
    /// Budget that all keys of the team share (repeatable)
    #[arg(long, value_name = "BUDGET")]
    team_budget: Vec<String>,
    /// Budget for each user of this key (repeatable)
    #[arg(long, value_name = "BUDGET")]
    user_budget: Vec<String>,
    /// Tokens per minute
    #[arg(long, value_name = "N")]
    tpm: Option<u64>,
    /// Requests per minute
    #[arg(long, value_name = "N")]
    rpm: Option<u64>,
}

#[derive(Args, Clone, Debug)]
struct SecretFlags {
    /// Allow only these models: names or patterns, separated by commas (repeatable)
    #[arg(long, value_name = "PATTERNS")]
    models: Option<Vec<String>>,
    /// Expire after this time, such as 90d or 12h
    #[arg(long = "ttl", value_name = "DURATION", value_parser = milliseconds_or_none)]
    ttl_ms: Option<u64>,
}

/// Arguments of `budget`.
#[derive(Args, Clone, Debug)]
#[command(after_help = BUDGET_EXAMPLES)]
pub struct BudgetArguments {
    /// Show this user's usage of per-user limits
    #[arg(long)]
    user: Option<String>,
    /// Show this model's usage of per-model limits
    #[arg(long)]
    model: Option<String>,
}

impl BudgetArguments {
    pub(super) async fn execute(&self, connection: &Connection, is_terminal: bool) -> Outcome {
        let render = |reply: &Reply| Ok(text::budget(&reply.answer::<BudgetAnswer>()?, is_terminal));
        Outcome::of_call(&Call::budget(self.user.as_deref(), self.model.as_deref()), connection, &render).await
    }
}

impl KeysArguments {
    pub(super) async fn execute(&self, connection: &Connection, is_terminal: bool) -> Outcome {
        let command = self.command.clone().unwrap_or(KeysCommand::List { team: None });
        let render = |reply: &Reply| {
            let (output, notes) = command.render(reply, is_terminal)?;
            if !connection.json {
                drop(io::stderr().write_all(notes.as_bytes()));
            }
            Ok(output)
        };
        Outcome::of_call(&command.to_call(), connection, &render).await
    }
}

impl KeysCommand {
    fn to_call(&self) -> Call {
        match self.clone() {
            Self::List { team } => Call::keys(team.as_deref()),
            Self::Create { team, name, limits, secret: SecretFlags { models, ttl_ms }, jobs } => {
                let KeyChange { budgets, team_budgets, user_budgets, tpm, rpm, .. } = limits.into_change();
                let key =
                    KeyRequest { team, name, budgets, team_budgets, user_budgets, tpm, rpm, models, jobs, ttl_ms };
                Call::create_key(&key)
            }
            Self::Show { name } => Call::key(&name),
            Self::Update { name, limits, remove } => {
                Call::update_key(&name, &KeyChange { remove, ..limits.into_change() })
            }
            Self::Rotate { name, secret: SecretFlags { models, ttl_ms } } => {
                Call::rotate_key(&name, &KeyRotation { models, ttl_ms })
            }
            Self::Revoke { name } => Call::revoke_key(&name),
        }
    }

    /// Returns the texts for standard output and standard error. A secret is printed alone, for scripts to capture.
    fn render(&self, reply: &Reply, is_terminal: bool) -> Result<(String, String), Error> {
        let mut warnings = match self {
            Self::List { .. } => return Ok((text::list(&reply.answer()?, is_terminal), String::new())),
            Self::Revoke { name } => return Ok((text::revocation(name, &reply.answer()?), String::new())),
            Self::Create { limits, .. } | Self::Update { limits, .. } => limits.warnings(),
            Self::Show { .. } | Self::Rotate { .. } => String::new(),
        };
        let key: KeyAnswer = reply.answer()?;
        warnings.extend(key.warnings.iter().map(|warning| format!("warning: {warning}\n")));
        let summary = text::key(&key, is_terminal);
        Ok(match key.token {
            Some(secret) => (secret + "\n", summary + &warnings),
            None => (summary, warnings),
        })
    }
}

impl LimitFlags {
    fn into_change(self) -> KeyChange {
        let Self { budget: budgets, team_budget: team_budgets, user_budget: user_budgets, tpm, rpm } = self;
        KeyChange { budgets, team_budgets, user_budgets, tpm, rpm, remove: Vec::new() }
    }

    /// Flags amounts without a currency. A shell turns an unquoted `$250` into the valid amount `50`.
    fn warnings(&self) -> String {
        let budgets = self.budget.iter().chain(&self.team_budget).chain(&self.user_budget);
        let bare = budgets.filter(|text| !text.contains('$') && !text.to_ascii_lowercase().contains("usd"));
        let advice = "if you typed a `$`, the shell removed it and the next digit, so use single quotes";
        bare.map(|text| format!("warning: read `{text}` as ${text}; {advice}\n")).collect()
    }
}
