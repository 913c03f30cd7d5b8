//! Futures for the results of in-flight disk operations.
//!
//! An operation starts when it is called, not when its completion is first polled. Writes therefore always run in call
//! order. Dropping a completion discards the result but does not cancel the operation.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::channel::oneshot;

use crate::StorageError;

/// A future that resolves when its storage operation finishes.
///
/// If the worker thread exits first, the future resolves to [`StorageError::Stopped`].
#[derive(Debug)]
#[must_use = "an operation may fail, and its effect is only promised once the completion resolves"]
pub struct Completion<T = ()>(State<T>);

#[derive(Debug)]
enum State<T> {
    Ready(Option<Result<T, StorageError>>),
    Waiting(oneshot::Receiver<Result<T, StorageError>>),
}

// Nothing in it is ever pinned in place: the receiver is `Unpin` and a ready value is moved out.
impl<T> Unpin for Completion<T> {}

impl<T> Completion<T> {
    /// Creates a completion that is already resolved.
    pub fn ready(result: Result<T, StorageError>) -> Self {
        Self(State::Ready(Some(result)))
    }

    /// Creates a pending completion and the promise that resolves it.
    pub fn pending() -> (Promise<T>, Self) {
        let (sender, receiver) = oneshot::channel();
        (Promise(sender), Self(State::Waiting(receiver)))
    }
}

impl<T> Future for Completion<T> {
    type Output = Result<T, StorageError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            State::Ready(result) => Poll::Ready(result.take().unwrap_or(Err(StorageError::Stopped))),
            State::Waiting(receiver) => {
                Pin::new(receiver).poll(context).map(|answer| answer.unwrap_or(Err(StorageError::Stopped)))
            }
        }
    }
}

/// The sending half of a [`Completion`]. Dropping it resolves the completion to [`StorageError::Stopped`].
#[derive(Debug)]
pub struct Promise<T = ()>(oneshot::Sender<Result<T, StorageError>>);

impl<T> Promise<T> {
    /// Resolves the completion. Does nothing if the completion was dropped.
    pub fn resolve(self, result: Result<T, StorageError>) {
        drop(self.0.send(result));
    }
}
