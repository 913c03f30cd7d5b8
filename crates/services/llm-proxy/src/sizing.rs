//! A call's worst case, and how it shrinks to fit in its budgets.

use tollgate_limiter::Matched;
use tollgate_llm::{COST_UNIT, Charge, Failure, MIN_OUTPUT_CAP, output_cap};
use tollgate_text::dollars;

use crate::call_error::CallError;
use crate::prepared::Prepared;
use crate::rejection::Failed;
use crate::tokenizer::tokenized_bound;

/// A tokenizer rarely shrinks the bound of a text by more than this factor.
const BYTES_PER_TOKEN: u64 = 8;

/// The unit and the free amount of each budget.
pub(crate) type Room<'a> = Vec<(&'a str, u64)>;

/// A call's worst case, and the ways to shrink it.
pub(crate) struct Sizing<'a> {
    pub(crate) prepared: &'a Prepared<'a>,
    pub(crate) worst: Charge,
    /// The model whose tokenizer can still tighten the input bound.
    pub(crate) tokenizer: Option<&'a str>,
    /// The tokens of the response that the call continues.
    pub(crate) history: Option<u64>,
    pub(crate) may_cap: bool,
    /// The `max_tokens` that `worst` assumes, if the request must be capped.
    pub(crate) cap: Option<u64>,
    pub(crate) usual_cap: u64,
}

impl Sizing<'_> {
    /// Shrinks the worst case to fit in `room`, with a cap of at least `least_cap`. Returns whether it fits.
    pub(crate) async fn fit(&mut self, room: &Room<'_>, least_cap: u64) -> bool {
        let tariff = self.prepared.tariff.as_ref();
        let least = Charge::at_most(self.worst.input / BYTES_PER_TOKEN, 0, tariff);
        if !self.worst.fits(room)
            && least.fits(room)
            && let Some(model) = self.tokenizer.take()
            && let Some(input) = tokenized_bound(model, self.prepared, self.history).await
        {
            self.worst = Charge::at_most(input.min(self.worst.input), self.worst.output, tariff);
        }
        if !self.worst.fits(room) && self.may_cap && self.affordable(room) >= least_cap {
            self.set_cap(output_cap(self.affordable(room), self.usual_cap));
        }
        self.worst.fits(room)
    }

    /// Shrinks the worst case to fit in the budgets when they are full, or else rejects the call.
    pub(crate) async fn fit_capacities(&mut self, budgets: &[Matched]) -> Result<(), Failed> {
        // A plan's budget has no fixed capacity, so it denies a call that is too large.
        let open =
            || budgets.iter().map(|budget| &budget.limit).filter(|limit| !limit.is_ban && limit.rate_by.is_none());
        let capacities: Room<'_> = open().map(|limit| (limit.unit.as_str(), limit.full_capacity())).collect();
        self.fit(&capacities, MIN_OUTPUT_CAP).await;
        let Some(limit) = open().find(|limit| self.worst.of(limit.unit.as_str()) > limit.full_capacity()) else {
            return Ok(());
        };
        let excess = exceeds_capacity(limit.name.as_str(), limit.full_capacity(), limit.unit.as_str());
        let message = format!("{excess}; {}", self.advice(&capacities));
        Err(Failed::new(Failure::Unfit, CallError::Rejected { status: 422, field: None, message }))
    }

    /// Lowers an added cap to one in `messages` equal shares of `room`, but not below the usual cap.
    pub(crate) fn share<'r>(&mut self, room: impl Iterator<Item = (&'r str, u64)>, messages: u64) {
        let room = room.filter(|(unit, _)| *unit != "input_tokens");
        let share: Room<'_> = room.map(|(unit, size)| (unit, size / messages.max(1))).collect();
        let tokens = self.affordable(&share).max(self.usual_cap);
        if self.may_cap && !self.worst.fits(&share) && self.prepared.output_bound_with_cap(tokens) < self.worst.output {
            self.set_cap(tokens);
        }
    }

    /// The largest `max_tokens` that fits in `room`.
    fn affordable(&self, room: &Room<'_>) -> u64 {
        let Prepared { body, tariff, .. } = self.prepared;
        // The tokens of a `prediction` are billed on top of the cap.
        let extra = if body.has_field("prediction") { self.prepared.output_bound_with_cap(1) } else { 0 };
        self.worst.affordable_output(tariff.as_ref(), room).unwrap_or(0).saturating_sub(extra) / body.samples()
    }

    pub(crate) fn set_cap(&mut self, tokens: u64) {
        let output = self.prepared.output_bound_with_cap(tokens);
        (self.worst, self.cap) =
            (Charge::at_most(self.worst.input, output, self.prepared.tariff.as_ref()), Some(tokens));
    }

    /// Explains why the call does not fit in `room`.
    pub(crate) fn advice(&self, room: &Room<'_>) -> String {
        let Charge { input, output, cost_micros, .. } = self.worst;
        let price = |micros: u64| if micros > 0 { format!(" ({})", dollars(micros)) } else { String::new() };
        let worst_case = format!("its worst case of {input} input and {output} output tokens{}", price(cost_micros));
        let mut advice = if self.may_cap || self.cap.is_some() {
            // Tollgate chose this output size, so the number would mean nothing to the client.
            let cost = price(Charge::at_most(input, 0, self.prepared.tariff.as_ref()).cost_micros);
            format!("this call's input of up to {input} tokens{cost} leaves too little for a response")
        } else if self.prepared.is_uncapped() {
            format!("this call sets no `max_tokens`, so it reserves {worst_case}")
        } else {
            format!("this call reserves {worst_case}")
        };

        if self.prepared.spec.context_window == Some(input) {
            advice += "; a file, item or conversation of unknown size counts as the whole context window, so send its content";
        }
        let affordable = self.affordable(room);
        if self.prepared.operation.produces_text() && affordable >= MIN_OUTPUT_CAP {
            advice += &format!("; `max_tokens` up to {affordable} would fit");
        }
        advice
    }
}

/// Describes a call that can never fit in a limit. Money is stated in dollars.
pub fn exceeds_capacity(limit: &str, capacity: u64, unit: &str) -> String {
    let capacity = if unit == COST_UNIT { dollars(capacity) } else { format!("{capacity} {unit}") };
    format!("limit {limit}: the cost exceeds the capacity of {capacity}")
}
