//! `tollgate spend`.

use clap::Args;
use tollgate_api::{Problem, SpendRequest};

use super::arguments::Connection;
use super::outcome::Outcome;
use super::rendering::spend::report;
use crate::Error;
use crate::call::Call;
use crate::reply::Reply;

const EXAMPLES: &str = "\
Examples:
  tollgate spend
  tollgate spend --by team,key,user,model,day --since 7d
  tollgate spend --by user --team search --since today
  tollgate spend --by team,day --since 2026-03-01 --until 2026-03-31 --csv > march.csv

A report covers whole UTC days. With a key as the token, it shows that key's calls.";

/// Arguments of `spend`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct SpendArguments {
    /// Group by team, key, user, model, provider, prefix or day, separated by commas
    #[arg(long, value_name = "DIMENSIONS", value_delimiter = ',', default_value = "team")]
    by: Vec<String>,
    /// First day: a date, 2026-03, 7d, today, yesterday, week or month [default: start of the month]
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Last day, inclusive, in the same forms [default: today]
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// Count only this team
    #[arg(long)]
    team: Option<String>,
    /// Count only the key or API token with this name
    #[arg(long, value_name = "NAME")]
    key: Option<String>,
    /// Count only this user
    #[arg(long)]
    user: Option<String>,
    /// Count only this model
    #[arg(long)]
    model: Option<String>,
    /// Count only this provider
    #[arg(long, value_name = "ID")]
    provider: Option<String>,
    /// Count only this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Print CSV
    #[arg(long)]
    csv: bool,
}

impl SpendArguments {
    pub(super) async fn execute(&self, connection: &Connection, is_terminal: bool) -> Outcome {
        let Self { by, since, until, team, key, user, model, provider, prefix, csv } = self.clone();
        // clap does not see a conflict with a global flag that precedes the command.
        if csv && connection.json {
            return Outcome::failed(Error::Refused(Problem::new(400, "Bad Request", "choose either --csv or --json")));
        }
        let filters = [
            ("team", team),
            ("key", key),
            ("user", user),
            ("model", model),
            ("provider", provider),
            ("prefix", prefix),
        ];
        let filters = filters.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        let call = Call::spend(&SpendRequest { by, since, until, filters }, if csv { "csv" } else { "json" });

        let render = |reply: &Reply| {
            reply.succeeded()?;
            Ok(if csv {
                String::from_utf8_lossy(&reply.body).into_owned()
            } else {
                report(&reply.answer()?, is_terminal)
            })
        };
        Outcome::of_call(&call, connection, &render).await
    }
}
