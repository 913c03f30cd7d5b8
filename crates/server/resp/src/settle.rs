//! `TG.SETTLE`: settles a reservation.

use tollgate_api::SettleRequest;
use tollgate_api_service::ApiService;
use tollgate_limiter::Costs;
use tollgate_node::Settled;

use crate::acquire::{parse_unit, unexpected_option, unit_costs};
use crate::arguments::{amount, text};
use crate::error::CommandError;
use crate::frames::Words;
use crate::replies::Replies;

/// Replies with `[reserved, actual, returned, charged]` in requests, followed by a nested array for each other unit.
pub(crate) async fn settle(
    api_service: &ApiService,
    words: Words<'_>,
    replies: &mut Replies,
) -> Result<(), CommandError> {
    let request = parse(words)?;
    let actuals = Costs::new(request.actual_requests(), request.actuals.others());
    let settled = api_service.node().settle(&request.reservation, actuals).await?;

    let (requests, others): (Vec<_>, Vec<_>) = settled.into_iter().partition(|each| each.unit.is_requests());
    let amounts = |each: &Settled| [each.reserved, each.actual, each.returned, each.charged];
    replies.array(4 + others.len());
    requests.first().map(amounts).unwrap_or_default().into_iter().for_each(|units| replies.amount(units));
    for other in &others {
        replies.array(5);
        replies.bulk(other.unit.as_str().as_bytes());
        amounts(other).into_iter().for_each(|units| replies.amount(units));
    }
    Ok(())
}

fn parse(mut words: Words<'_>) -> Result<SettleRequest, CommandError> {
    let mut request = SettleRequest::new(text(&mut words, "the reservation")?, amount(&mut words, "the actual cost")?);
    let mut units = Vec::new();
    while let Some(option) = words.next() {
        if !option.eq_ignore_ascii_case(b"unit") {
            return Err(unexpected_option(option));
        }
        let (unit, actual) = parse_unit(&mut words)?;
        units.push((unit.into_owned().into(), actual));
    }
    request.actuals = unit_costs(units)?;
    request.validate()?;
    Ok(request)
}
