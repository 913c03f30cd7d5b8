//! Says so if a command has read or changed the bucket of the requests that lack a label, or shows a default rate.

use super::outcome::Outcome;
use crate::reply::Reply;

/// The header in which a node lists the `by` labels that the request gave no value for.
const OMITTED: &str = "tollgate-omitted-labels";

/// The header in which it names the label of `rate_by`, if the request gave no value for that.
const OMITTED_RATE: &str = "tollgate-omitted-rate-label";

pub(super) fn note(mut outcome: Outcome, reply: &Reply) -> Outcome {
    let omitted = reply.headers.get(OMITTED).and_then(|labels| labels.to_str().ok());
    for label in omitted.into_iter().flat_map(|labels| labels.split(',')) {
        outcome.text += &format!(
            "note: this is only the bucket of requests without the label `{label}`; for another, add --label {label}=VALUE\n"
        );
    }
    if let Some(label) = reply.headers.get(OMITTED_RATE).and_then(|label| label.to_str().ok()) {
        outcome.text +=
            &format!("note: this capacity is that of the default rate; for another, add --label {label}=VALUE\n");
    }
    outcome
}
