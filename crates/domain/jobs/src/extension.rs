//! How the extension of a job record is stored and sent: the fields that follow its base layout.
//!
//! These fields are marked `#[serde(skip)]`. They follow the record in a table, and the whole change or query result in
//! a message between nodes.
//!
//! A group applies its entries by the latest [`Rules`] that one of them has selected. Neither the earlier rules nor the
//! layouts can move to the migration. Each replica replays its own log from its own position, and must write the same
//! records as a replica that applied those entries when they were proposed.

use serde::{Deserialize, Serialize};
use tollgate_kv::{Extended, Extensible};

use crate::batch::Progress;
use crate::command::Change;
use crate::details::{BatchOptions, BatchState, CallDetails, MessageDetails, MessageState, ProgressDetails};
use crate::message::{CallResult, MAX_UNEXTENDED_MESSAGE_BYTES, Message, MessagePhase};
use crate::query::Found;
use crate::queue::Queue;
use crate::rules::Rules;
use crate::webhook::Delivery;

impl Change {
    /// Returns the form to propose, which includes the change's extension and selects the current rules if it needs them.
    #[must_use]
    pub fn itemized(self) -> Self {
        if self.uses_extension() { Self::Itemized(Box::new(Extended(self))) } else { self }
    }

    /// Like [`Change::itemized`], while a replica may know only the extended rules.
    #[must_use]
    pub fn extended(self) -> Self {
        if self.uses_extension() { Self::Extended(Box::new(Extended(self))) } else { self }
    }

    /// Returns the rules that the change selects.
    pub(crate) fn rules(&self) -> Rules {
        match self {
            Self::Itemized(_) => Rules::Itemized,
            Self::Extended(_) => Rules::Extended,
            _ => Rules::Base,
        }
    }

    fn uses_extension(&self) -> bool {
        match self {
            Self::PutQueue { settings, .. } => !settings.defaults.is_empty(),
            Self::AppendPayload { part, bytes, .. } => *part as usize * bytes.len() > MAX_UNEXTENDED_MESSAGE_BYTES,
            Self::Submit { .. }
            | Self::Report(_)
            | Self::Redrive(_)
            | Self::CancelMessage(_)
            | Self::NoteDelivery { .. }
            | Self::Extended(_)
            | Self::Resume { .. }
            | Self::DeleteOutput(..)
            | Self::ReserveCost { .. }
            | Self::ClearTrouble(_)
            | Self::SetWebhookSecrets(..)
            | Self::ProviderBatch(_)
            | Self::BillCancelled(_)
            | Self::RecordUsage(_)
            | Self::DropWarnings(_) => true,
            _ => false,
        }
    }
}

impl Extensible for Queue {
    type Extension = (String, Option<String>);

    fn extension(&self) -> Self::Extension {
        (self.settings.defaults.clone(), self.trouble.clone())
    }

    fn set_extension(&mut self, extension: Self::Extension) {
        (self.settings.defaults, self.trouble) = extension;
    }
}

impl Extensible for Progress {
    type Extension = (ProgressDetails, BatchState);

    fn extension(&self) -> Self::Extension {
        (self.details.clone(), self.state)
    }

    fn set_extension(&mut self, extension: Self::Extension) {
        (self.details, self.state) = extension;
    }
}

impl Extensible for Delivery {
    type Extension = ExtensionOf<Progress>;

    fn extension(&self) -> Self::Extension {
        self.ended.extension()
    }

    fn set_extension(&mut self, extension: Self::Extension) {
        self.ended.set_extension(extension);
    }
}

impl Extensible for Message {
    type Extension = (MessageState, CallDetails);

    fn extension(&self) -> Self::Extension {
        let call = if let MessagePhase::Ended(end) = &self.phase { end.call.details } else { CallDetails::default() };
        (self.state.clone(), call)
    }

    fn set_extension(&mut self, (state, call): Self::Extension) {
        self.state = state;
        if let MessagePhase::Ended(end) = &mut self.phase {
            end.call.details = call;
        }
    }
}

impl Extensible for CallResult {
    type Extension = CallDetails;

    fn extension(&self) -> Self::Extension {
        self.call().map(|call| call.details).unwrap_or_default()
    }

    fn set_extension(&mut self, details: Self::Extension) {
        if let Self::Succeeded(call, _) | Self::Failed { call, .. } = self {
            call.details = details;
        }
    }
}

type ExtensionOf<T> = <T as Extensible>::Extension;

/// The added fields of the [`Change`] variant with the same name.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
pub enum ChangeExtension {
    PutQueue(String),
    Submit(BatchOptions),
    Report(Vec<CallDetails>),
}

impl Extensible for Change {
    type Extension = Option<ChangeExtension>;

    fn extension(&self) -> Self::Extension {
        Some(match self {
            Self::PutQueue { settings, .. } => ChangeExtension::PutQueue(settings.defaults.clone()),
            Self::Submit { batch, .. } => ChangeExtension::Submit(batch.options.clone()),
            Self::Report(reports) => {
                ChangeExtension::Report(reports.iter().map(|report| report.result.extension()).collect())
            }
            _ => return None,
        })
    }

    fn set_extension(&mut self, extension: Self::Extension) {
        match (self, extension) {
            (Self::PutQueue { settings, .. }, Some(ChangeExtension::PutQueue(defaults))) => {
                settings.defaults = defaults
            }
            (Self::Submit { batch, .. }, Some(ChangeExtension::Submit(options))) => batch.options = options,
            (Self::Report(reports), Some(ChangeExtension::Report(calls))) => {
                for (report, call) in reports.iter_mut().zip(calls) {
                    report.result.set_extension(call);
                }
            }
            _ => {}
        }
    }
}

/// The added fields of the [`Found`] variant with the same name.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
pub enum FoundExtension {
    Queues(Vec<ExtensionOf<Queue>>),
    Batches(Vec<(BatchOptions, ExtensionOf<Progress>)>),
    Messages(Vec<(MessageDetails, ExtensionOf<Message>)>),
    Delivery(Box<ExtensionOf<Delivery>>),
}

impl Extensible for Found {
    type Extension = Option<FoundExtension>;

    fn extension(&self) -> Self::Extension {
        Some(match self {
            Self::Queues(queues) => {
                FoundExtension::Queues(queues.iter().map(|(_, queue, _)| queue.extension()).collect())
            }
            Self::Batches(batches) => FoundExtension::Batches(
                batches
                    .iter()
                    .map(|(batch, progress)| (batch.submitted.options.clone(), progress.extension()))
                    .collect(),
            ),
            Self::Messages(messages) => FoundExtension::Messages(
                messages.iter().map(|found| (found.details.clone(), found.message.extension())).collect(),
            ),
            Self::Delivery(Some(delivery)) => FoundExtension::Delivery(Box::new(delivery.extension())),
            _ => return None,
        })
    }

    fn set_extension(&mut self, extension: Self::Extension) {
        match (self, extension) {
            (Self::Queues(queues), Some(FoundExtension::Queues(extensions))) => {
                for ((_, queue, _), extension) in queues.iter_mut().zip(extensions) {
                    queue.set_extension(extension);
                }
            }
            (Self::Batches(batches), Some(FoundExtension::Batches(extensions))) => {
                for ((batch, progress), (options, extension)) in batches.iter_mut().zip(extensions) {
                    batch.submitted.options = options;
                    progress.set_extension(extension);
                }
            }
            (Self::Messages(messages), Some(FoundExtension::Messages(extensions))) => {
                for (found, (details, extension)) in messages.iter_mut().zip(extensions) {
                    found.details = details;
                    found.message.set_extension(extension);
                }
            }
            (Self::Delivery(Some(delivery)), Some(FoundExtension::Delivery(extension))) => {
                delivery.set_extension(*extension)
            }
            _ => {}
        }
    }
}
