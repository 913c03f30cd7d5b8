//! `tollgate doctor`.

use clap::Args;
use tollgate_api::{DoctorFinding, DoctorReport, DoctorStatus, json_name};

use super::arguments::Connection;
use super::outcome::{DEADLINE, Outcome, Verdict};
use super::table;
use crate::call::Call;

const EXAMPLES: &str = "\
Examples:
  tollgate doctor
  tollgate doctor --strict --json

Checks nodes, clocks, disks, sync latency, the network, versions, placement, certificates, access, alert receivers,
proxies, Redis clients, the master key, backups, and limits that miss the requests that they were meant for.

Exit code: 0 no errors found, 1 errors found, 2 the checks could not run";

/// Arguments of `doctor`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArguments {
    /// Also exit with 1 if there are warnings
    #[arg(long)]
    strict: bool,
}

pub(super) async fn execute(arguments: &DoctorArguments, connection: &Connection, is_terminal: bool) -> Outcome {
    let reply = match Box::pin(async { connection.client(DEADLINE)?.send(&Call::doctor()).await }).await {
        Ok(reply) => reply,
        Err(error) => return Outcome::failed(error),
    };
    let tolerated = if arguments.strict { DoctorStatus::Ok } else { DoctorStatus::Warning };
    let outcome = reply.answer().map_or_else(Outcome::failed, |report: DoctorReport| Outcome {
        text: render(&report, is_terminal),
        verdict: Ok(Verdict::from_bool(report.status <= tolerated)),
    });
    if connection.json { outcome.with_raw(&reply.body) } else { outcome }
}

fn render(report: &DoctorReport, is_terminal: bool) -> String {
    let rows = report.checks.iter().map(|check| [check.name.clone(), json_name(check.status), check.summary.clone()]);
    let mut text = table::render(["CHECK", "STATUS", "SUMMARY"], rows, is_terminal);
    for status in [DoctorStatus::Error, DoctorStatus::Warning] {
        for check in &report.checks {
            let findings = check.findings.iter().filter(|finding| finding.status == status);
            text.extend(findings.map(|finding| paragraph(&check.name, finding)));
        }
    }
    text
}

fn paragraph(check: &str, finding: &DoctorFinding) -> String {
    let nodes = match &finding.nodes[..] {
        [] => String::new(),
        [node] => format!("node {node}: "),
        nodes => format!("nodes {}: ", nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")),
    };
    // A problem can quote a receiver's response.
    let problem = finding.problem.replace(char::is_control, " ");
    format!("\n{} ({check}): {nodes}{problem}\n  {}\n", json_name(finding.status), finding.advice)
}
