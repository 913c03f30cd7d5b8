//! Selects messages by status, error class and text.

use tollgate_jobs::query::FoundMessage;

use crate::message_result::{MessageResult, status_of};

/// The conditions that a listed message meets. The default selects every message.
#[derive(Clone, Debug, Default)]
pub struct MessageFilter {
    /// The status, such as `failed`.
    pub status: Option<String>,
    /// The error class, such as `timeout`.
    pub error_class: Option<String>,
    /// The message ID, or a part of the custom ID, prompt, result or error, in any letter case.
    pub search: Option<String>,
}

impl MessageFilter {
    /// Returns the message with its result if it meets the conditions.
    pub(crate) fn select(&self, found: &FoundMessage) -> Option<MessageResult> {
        // The status is known without parsing the contents.
        if self.status.as_ref().is_some_and(|status| status != status_of(found)) {
            return None;
        }
        let message = MessageResult::of(found);
        (self.allows_class(message.error_class.as_deref().unwrap_or_default()) && self.finds(&message))
            .then_some(message)
    }

    pub(crate) fn allows_class(&self, class: &str) -> bool {
        self.error_class.as_ref().is_none_or(|wanted| wanted == class)
    }

    fn finds(&self, message: &MessageResult) -> bool {
        let Some(search) = self.search.as_deref().map(str::to_lowercase) else { return true };
        let texts = [&message.prompt, &message.result, &message.refusal, &message.error_message].into_iter().flatten();
        message.message_id == search
            || texts.chain([&message.custom_id]).any(|text| text.to_lowercase().contains(&search))
    }
}
