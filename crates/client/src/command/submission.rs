//! `batches submit`: uploads a file, shows the batch's progress and downloads the results.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use reqwest::StatusCode;
use tollgate_api::BatchAnswer;

use super::arguments::Connection;
use super::failure::Failure;
use super::job_arguments::SubmitArguments;
use crate::Client;
use crate::call::Call;
use crate::reply::Reply;

/// Deadline for the upload and for the results download.
const DEADLINE: Duration = Duration::from_secs(600);

/// Progress polling interval.
const LOOK: Duration = Duration::from_millis(500);

/// Submits a batch and optionally waits for it to finish. Returns the latest status reply.
pub(super) async fn submit(arguments: &SubmitArguments, connection: &Connection) -> Result<Reply, Failure> {
    let format = arguments.output.as_deref().map(format_of).transpose()?;
    let client = connection.client(DEADLINE)?;
    let submitted = client.send(&arguments.to_call()?).await?;
    let batch: BatchAnswer = submitted.answer()?;
    for line in &batch.skipped {
        eprintln!("skipped line {}: {}", line.line, line.error);
    }
    if batch.skipped_count > batch.skipped.len() as u64 {
        eprintln!("skipped {} lines in total", batch.skipped_count);
    }
    if !arguments.wait && arguments.output.is_none() {
        return Ok(submitted);
    }

    let ended = ended(&client, &batch).await?;
    if let (Some(file), Some(format)) = (&arguments.output, format) {
        let results = client.send(&Call::batch_results(&batch.id, format)).await?;
        results.succeeded()?;
        std::fs::write(file, &results.body).map_err(|source| Failure::Unwritable { file: file.clone(), source })?;
    }
    Ok(ended)
}

/// Infers the results format from the file extension.
fn format_of(file: &str) -> Result<&'static str, Failure> {
    let ending = file.rsplit_once('.').map_or("", |(_, ending)| ending);
    ["csv", "json", "jsonl"]
        .into_iter()
        .find(|format| *format == ending)
        .ok_or_else(|| Failure::UnknownEnding { file: file.to_owned() })
}

/// Polls until the batch finishes. Shows a progress bar on a terminal.
async fn ended(client: &Client, submitted: &BatchAnswer) -> Result<Reply, Failure> {
    let is_shown = std::io::stderr().is_terminal();
    let bar = if is_shown { ProgressBar::new(submitted.request_count.into()) } else { ProgressBar::hidden() };
    let style = "{bar:40} {pos}/{len} {percent} %, {per_sec}, {eta} left{msg}";
    bar.set_style(ProgressStyle::with_template(style).expect("the template is valid"));
    loop {
        let reply = client.send(&Call::batch(&submitted.id)).await?;
        // Keep polling after a 503: the batch's Raft group may be electing a leader.
        if reply.status != StatusCode::SERVICE_UNAVAILABLE {
            let batch: BatchAnswer = reply.answer()?;
            if ["completed", "cancelled", "expired"].contains(&batch.status.as_str()) {
                bar.finish_and_clear();
                return Ok(reply);
            }
            bar.set_position(batch.response_count.into());
            if batch.failed > 0 {
                bar.set_message(format!(", {} failed", batch.failed));
            }
        }
        tokio::time::sleep(LOOK).await;
    }
}
