//! Futures for the results of in-flight disk operations.
//!
//! An operation starts when it is called, not when its completion is first polled. Writes therefore always run in call
//! order. Dropping a completion discards the result but does not cancel the operation.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{fmt, mem};

use parking_lot::Mutex;

use crate::StorageError;

/// A future that resolves when its storage operation finishes.
///
/// If the worker thread exits first, the future resolves to [`StorageError::Stopped`].
#[derive(Debug)]
#[must_use = "an operation may fail, and its effect is only promised once the completion resolves"]
pub struct Completion<T = ()>(Source<T>);

#[derive(Debug)]
enum Source<T> {
    Ready(Option<Result<T, StorageError>>),
    Promised(Arc<Mutex<Slot<T>>>),
}

/// What a promise and its completion leave for each other.
enum Slot<T> {
    Empty,
    Waker(Waker),
    Callback(Box<dyn FnOnce(Result<T, StorageError>) + Send>),
    Resolved(Result<T, StorageError>),
}

impl<T> fmt::Debug for Slot<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if matches!(self, Self::Resolved(_)) { "Resolved" } else { "Pending" })
    }
}

// Nothing in it is ever pinned in place: a ready value is moved out.
impl<T> Unpin for Completion<T> {}

impl<T> Completion<T> {
    /// Creates a completion that is already resolved.
    pub fn ready(result: Result<T, StorageError>) -> Self {
        Self(Source::Ready(Some(result)))
    }

    /// Creates a pending completion and the promise that resolves it.
    pub fn pending() -> (Promise<T>, Self) {
        let slot = Arc::new(Mutex::new(Slot::Empty));
        (Promise(Some(Arc::clone(&slot))), Self(Source::Promised(slot)))
    }

    /// Passes the result to `callback`, which needs no task. It runs on the thread that finishes the operation, or
    /// immediately if that has happened. It must not block, or own the storage.
    pub fn on_resolved(self, callback: impl FnOnce(Result<T, StorageError>) + Send + 'static) {
        let slot = match self.0 {
            Source::Ready(result) => return callback(result.unwrap_or(Err(StorageError::Stopped))),
            Source::Promised(slot) => slot,
        };
        let mut slot = slot.lock();
        if let Slot::Resolved(result) = mem::replace(&mut *slot, Slot::Empty) {
            drop(slot);
            return callback(result);
        }
        *slot = Slot::Callback(Box::new(callback));
    }
}

impl<T> Future for Completion<T> {
    type Output = Result<T, StorageError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = match &mut self.0 {
            Source::Ready(result) => return Poll::Ready(result.take().unwrap_or(Err(StorageError::Stopped))),
            Source::Promised(slot) => slot.lock(),
        };
        if let Slot::Resolved(result) = mem::replace(&mut *slot, Slot::Resolved(Err(StorageError::Stopped))) {
            return Poll::Ready(result);
        }
        *slot = Slot::Waker(context.waker().clone());
        Poll::Pending
    }
}

/// The sending half of a [`Completion`]. Dropping it resolves the completion to [`StorageError::Stopped`].
#[derive(Debug)]
pub struct Promise<T = ()>(Option<Arc<Mutex<Slot<T>>>>);

impl<T> Promise<T> {
    /// Resolves the completion. Does nothing if the completion was dropped.
    pub fn resolve(mut self, result: Result<T, StorageError>) {
        self.deliver(result);
    }

    fn deliver(&mut self, result: Result<T, StorageError>) {
        let Some(slot) = self.0.take() else { return };
        let mut slot = slot.lock();
        match mem::replace(&mut *slot, Slot::Empty) {
            Slot::Callback(callback) => {
                drop(slot);
                callback(result);
            }
            Slot::Waker(waker) => {
                *slot = Slot::Resolved(result);
                drop(slot);
                waker.wake();
            }
            Slot::Empty | Slot::Resolved(_) => *slot = Slot::Resolved(result),
        }
    }
}

impl<T> Drop for Promise<T> {
    fn drop(&mut self) {
        self.deliver(Err(StorageError::Stopped));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_callback_gets_the_result_once_whether_it_is_set_before_or_after_it() {
        for (is_set_first, value) in [(true, Some(7)), (false, Some(7)), (true, None), (false, None)] {
            let ((promise, completion), (sender, results)) = (Completion::<u8>::pending(), mpsc::channel());
            let set = || completion.on_resolved(move |result| sender.send(result).unwrap());
            let end = || value.into_iter().zip([promise]).for_each(|(value, promise)| promise.resolve(Ok(value)));
            if is_set_first {
                set();
                assert_eq!(results.try_recv(), Err(mpsc::TryRecvError::Empty));
                end();
            } else {
                end();
                set();
            }
            assert_eq!(results.iter().collect::<Vec<_>>(), [value.ok_or(StorageError::Stopped)]);
        }
    }

    #[test]
    fn a_completion_that_was_polled_gets_its_result_or_learns_that_none_will_come() {
        let ((kept, mut first), (broken, mut second)) = (Completion::<u8>::pending(), Completion::<u8>::pending());
        assert_eq!(((&mut first).now_or_never(), (&mut second).now_or_never()), (None, None));
        kept.resolve(Ok(7));
        drop(broken);
        assert_eq!((first.now_or_never(), second.now_or_never()), (Some(Ok(7)), Some(Err(StorageError::Stopped))));
    }
}
