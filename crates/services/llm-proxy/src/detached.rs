//! Finishes provider calls that no client waits for, to learn their true usage.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use tokio::runtime::Handle;

use crate::caller::Caller;

impl Caller {
    /// Runs the rest of a call in a task, until the node stops.
    pub(crate) fn detach(&self, rest: impl Future + Send + 'static) {
        let (Ok(runtime), Ok(slot)) = (Handle::try_current(), Arc::clone(&self.detached).try_acquire_owned()) else {
            return;
        };
        let mut stopping = self.stopping.subscribe();
        runtime.spawn(async move {
            tokio::select! {
                _ = rest => {}
                _ = stopping.wait_for(|stopping| *stopping) => {}
            }
            drop(slot);
        });
    }

    /// Wraps a future so that dropping it does not cancel it.
    pub(crate) fn uncancelled<T>(&self, future: BoxFuture<'static, T>) -> Uncancelled<'_, T> {
        Uncancelled { caller: self, future: Some(future) }
    }
}

/// A future that is detached if it is dropped before it completes.
pub(crate) struct Uncancelled<'a, T: 'static> {
    caller: &'a Caller,
    future: Option<BoxFuture<'static, T>>,
}

impl<T> Future for Uncancelled<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let output = ready!(self.future.as_mut().expect("a completed future is not polled").as_mut().poll(context));
        self.future = None;
        Poll::Ready(output)
    }
}

impl<T> Drop for Uncancelled<'_, T> {
    fn drop(&mut self) {
        if let Some(rest) = self.future.take() {
            self.caller.detach(rest);
        }
    }
}
