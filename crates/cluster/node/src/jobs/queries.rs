//! Queries job groups, and reassembles results that exceed one frame between nodes.

use bytes::Bytes;
use tollgate_jobs::query::{Found, FoundMessage, MAX_PAGE, PAGE_BYTES, Query};
use tollgate_jobs::{Queue, QueueLoad, QueueName};

use crate::jobs::client::{JobError, Jobs, unexpected};

type QueueRow = (QueueName, Queue, QueueLoad);

impl Jobs<'_> {
    /// Queries a job group.
    ///
    /// # Errors
    /// Fails if no leader responds in time.
    pub async fn query(self, group: u8, query: Query) -> Result<Found, JobError> {
        let lists_queues = matches!(query, Query::Queues(_));
        let mut found = self.node.jobs().query_page(group, query).await?;
        match &mut found {
            Found::Queues(queues) if lists_queues => self.node.jobs().complete_queues(group, queues).await?,
            Found::Messages(messages) => {
                for message in messages.iter_mut().filter(|message| message.details.next_payload_part.is_some()) {
                    self.node.jobs().complete_payload(group, message).await?;
                }
            }
            _ => {}
        }
        Ok(found)
    }

    /// Fills a page that large defaults cut short, because callers take a short page for the last one.
    async fn complete_queues(self, group: u8, queues: &mut Vec<QueueRow>) -> Result<(), JobError> {
        let bytes = |page: &[QueueRow]| page.iter().map(|(_, queue, _)| queue.settings.defaults.len()).sum::<usize>();
        let mut start = 0;
        while queues.len() < MAX_PAGE && bytes(&queues[start..]) >= PAGE_BYTES {
            let after = queues.last().map(|(name, ..)| name.clone());
            let Found::Queues(page) = self.node.jobs().query_page(group, Query::Queues(after)).await? else {
                return Err(unexpected());
            };
            start = queues.len();
            queues.extend(page.into_iter().take(MAX_PAGE - start));
        }
        Ok(())
    }

    async fn complete_payload(self, group: u8, message: &mut FoundMessage) -> Result<(), JobError> {
        let mut pages = vec![std::mem::take(&mut message.payload)];
        while let Some(part) = message.details.next_payload_part.take() {
            let Found::Payload(page, next) =
                self.node.jobs().query_page(group, Query::Payload(message.id, part)).await?
            else {
                return Err(unexpected());
            };
            if page.is_empty() {
                (message.answer, message.details.is_emptied) = (Bytes::new(), true);
                return Ok(());
            }
            pages.push(page);
            message.details.next_payload_part = next;
        }
        message.payload = pages.concat().into();
        Ok(())
    }
}
