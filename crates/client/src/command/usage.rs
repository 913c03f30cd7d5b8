//! `tollgate usage`.

use std::io::{self, Write};

use clap::Args;
use tokio::time::timeout;
use tollgate_api::{Problem, UsageAnswer, UsageRequest, UsageRow};
use tollgate_table::{Column, Style};

use super::arguments::{Connection, Subject};
use super::failure::Failure;
use super::outcome::{DEADLINE, Outcome, Verdict};
use super::rendering::cells::{or_nothing, printable};
use crate::Error;
use crate::call::Call;
use crate::error::root_cause;
use crate::reply::Reply;

const EXAMPLES: &str = "\
Examples:
  tollgate usage monthly
  tollgate usage monthly --since 2027-01 --until 2027-01 --csv > january.csv
  tollgate usage monthly --label customer=ann --by hour --since yesterday

The limit needs `record: true`. A report covers whole days of the limit's calendar, or else of UTC. Without --prefix,
it covers all prefixes.";

/// Arguments of `usage`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct UsageArguments {
    /// Name of the limit
    limit: String,
    /// Divide each key's usage into periods
    #[arg(long, value_name = "PERIOD", value_parser = ["month", "day", "hour"])]
    by: Option<String>,
    /// First day: a date, 2027-01, an RFC 3339 time, 7d, today, yesterday, week or month [default: start of the month,
    /// or by hour today]
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Last day, inclusive, in the same forms [default: today]
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// The keys to report.
    #[command(flatten)]
    subject: Subject,
    /// Print all rows as CSV
    #[arg(long)]
    csv: bool,
}

impl UsageArguments {
    pub(super) async fn execute(&self, connection: &Connection, is_terminal: bool) -> Result<Outcome, Failure> {
        let Self { limit, by, since, until, subject, csv } = self.clone();
        let request =
            UsageRequest { limit, by, since, until, labels: subject.labels()?, prefix: subject.prefix, after: None };
        if !csv {
            let render = |reply: &Reply| Ok(table(&reply.answer()?, self.by.as_deref(), is_terminal));
            return Ok(Outcome::of_call(&Call::usage(&request, "json"), connection, &render).await);
        }

        // clap does not see a conflict with a global flag that precedes the command.
        if connection.json {
            return Err(Error::Refused(Problem::new(400, "Bad Request", "choose either --csv or --json")).into());
        }
        download(&Call::usage(&request, "csv"), connection).await?;
        Ok(Outcome { text: String::new(), verdict: Ok(Verdict::Yes) })
    }
}

/// Copies a response to standard output as it arrives.
async fn download(call: &Call, connection: &Connection) -> Result<(), Failure> {
    let mut response = connection.client(DEADLINE)?.target.open(call).await?;
    loop {
        let chunk = timeout(DEADLINE, response.chunk()).await.map_err(|_| "the node stopped responding".to_owned());
        let chunk = chunk.and_then(|chunk| chunk.map_err(|error| root_cause(&error)));
        let Some(chunk) = chunk.map_err(|problem| Failure::IncompleteReport { problem })? else { return Ok(()) };
        match io::stdout().write_all(&chunk) {
            // A reader such as `head` may close the pipe early.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            written => {
                written.map_err(|source| Failure::Unwritable { file: "to standard output".to_owned(), source })?
            }
        }
    }
}

fn table(answer: &UsageAnswer, period: Option<&str>, is_terminal: bool) -> String {
    let UsageAnswer { name, since, until, time_zone, labels, rows, next } = answer;
    let heading = format!("usage of {name} from {since} through {until} ({time_zone})\n");
    if rows.is_empty() {
        return format!("no {heading}");
    }

    let titles = labels.iter().map(String::as_str).chain(["prefix"]).chain(period);
    let titles = Vec::from_iter(titles.map(|title| printable(&title.to_uppercase())));
    let amounts = if rows.iter().any(|row| row.overage > 0) { 3 } else { 2 };
    let numbers = ["ALLOWED", "DENIED", "OVERAGE"].into_iter().take(amounts).map(Column::Number);
    let columns = Vec::from_iter(titles.iter().map(|title| Column::Name(title)).chain(numbers));
    let cells = |row: &UsageRow| {
        let prefix = row.prefix_cell(labels);
        let values =
            labels.iter().map(|name| row.labels.get(name)).chain([Some(&prefix)]).chain(row.period.iter().map(Some));
        let units = [row.allowed, row.denied, row.overage].into_iter().take(amounts).map(|units| units.to_string());
        Vec::from_iter(values.map(|value| or_nothing(printable(value.map_or("", |it| it)))).chain(units))
    };
    let more =
        if next.is_some() { "more keys follow; select some with --label, or print all with --csv\n" } else { "" };
    heading + &tollgate_table::render_rows(&columns, rows.iter().map(cells), Style::of_output(is_terminal)) + more
}
