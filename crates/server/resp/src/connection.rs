//! Reads the input of a connection within its bounds on memory and time, and closes the connection cleanly.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tollgate_listener::{Admission, Client, ClientIo, Opening, SharedStream, unless};
use tollgate_telemetry::FrontError;

use crate::departure::Departure;
use crate::error::CommandError;
use crate::executor::{Close, Executor};
use crate::frames::Frames;
use crate::sentinel::SentinelClient;
use crate::session::Session;
use crate::{Resp, unready};

/// Usual size of the input buffer. It grows only for a larger command of an authorized client.
const INPUT_BYTES: usize = 16 << 10;

/// Time in which a client must complete a command that it has started.
const COMMAND_DEADLINE: Duration = Duration::from_secs(10);

/// A closing connection discards input until the client pauses for `LINGER_PAUSE`, or for `LINGER` in total.
const LINGER_PAUSE: Duration = Duration::from_millis(100);
const LINGER: Duration = Duration::from_secs(2);

/// Interval at which a busy connection is polled during shutdown.
const STOP_INTERVAL: Duration = Duration::from_millis(5);

/// Serves a client until the connection ends.
pub(crate) async fn serve(port: &Resp, client: Client, id: u64) -> io::Result<()> {
    let (Client { io, socket, admission, stopping, .. }, api_service) = (client, &port.api_service);
    let departure = Departure::new(&socket, &port.pauses);
    let session = Session::new(api_service, &port.scripts, &departure, port.anonymous, id, socket.client_address());
    let sentinel = SentinelClient::new(&port.sentinel, &socket, &io);
    let mut executor = Executor::new(api_service, &socket, io, session, sentinel);
    let close = if admission == Admission::Reserve {
        Close::Rejected(CommandError::new(FrontError::Unavailable, "ERR", &"max number of clients reached"))
    } else {
        let serving = pin!(serve_commands(port, &mut executor, &socket, &stopping));
        let idle = pin!(async {
            tokio::select! {
                () = idle_at_stop(&socket, stopping.clone()) => {}
                never = departure.watch() => match never {},
            }
        });
        let mut serving = pin!(unless(serving, idle));

        let Some(ended) = unless(serving.as_mut(), pin!(unready::onset(port.is_unready.clone()))).await else {
            // The client gets no further replies, but its expiries still run if the node recovers in time.
            departure.abandon();
            socket.close();
            serving.await;
            return Ok(());
        };
        ended.map_or(Close::Normal, |Err(close)| close)
    };

    match close {
        Close::Normal => {}
        // Only errors for a command that is too large to parse are reported, so its name is unknown.
        Close::Rejected(error) => executor.session.reject(b"OVERSIZED", &error, &mut executor.replies),
        Close::Broken(error) => return Err(error),
    }
    executor.flush().await?;
    executor.io.shutdown().await?;
    timeout(LINGER, discard_input(&mut executor.io)).await.or(Ok(()))
}

async fn serve_commands(
    Resp { api_service, is_unready, .. }: &Resp,
    executor: &mut Executor<'_>,
    socket: &SharedStream,
    stopping: &watch::Receiver<bool>,
) -> Result<Infallible, Close> {
    let (mut input, mut frames) = (Vec::with_capacity(INPUT_BYTES), Frames::default());
    let (mut held, mut deadline) = (api_service.in_flight().nothing(), None);
    let mut is_first_read = true;
    socket.enable_keepalive();
    loop {
        socket.keep_idle(executor.keep_idle(), executor.session.keep_idle.is_some());
        let read = if input.is_empty() && executor.sentinel.is_subscribed() {
            Box::pin(read_and_publish(executor, &mut input)).await
        } else if input.is_empty() {
            executor.io.read_buf(&mut input).await
        } else {
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + COMMAND_DEADLINE);
            let read = timeout_at(deadline, executor.io.read_buf(&mut input)).await;
            read.map_err(|_| Close::protocol_error("the command was not completed within 10 seconds"))?
        };
        if read.map_err(Close::Broken)? == 0 {
            return Err(Close::Normal);
        }

        if std::mem::take(&mut is_first_read) {
            check_opening(socket, &input)?;
        }

        socket.begin_answer();
        let used = executor.run(&mut input, &mut frames).await?;
        executor.flush().await.map_err(Close::Broken)?;
        socket.end_answer();

        // A client that has reconnected to an unready node learns why its command failed, and must then try another.
        // One that has left may still have an expiry in its input.
        let is_sent_away = std::mem::take(&mut executor.replies.has_unavailable) && *is_unready.borrow();
        if is_sent_away && executor.session.departure.abandoned_for().is_none()
            || stopping.has_changed().unwrap_or(true)
        {
            return Err(Close::Normal);
        }

        if used > 0 {
            input.drain(..used);
            deadline = None;
        }
        if input.len() < INPUT_BYTES {
            input.shrink_to(INPUT_BYTES);
            held = api_service.in_flight().nothing();
        } else if input.len() == input.capacity() {
            // The buffer doubles, and the reply to `ECHO` is as large again.
            executor.session.authorize().map_err(Close::Rejected)?;
            held.grow_to(4 * input.len()).map_err(|error| Close::Rejected(error.into()))?;
            input.reserve_exact(input.len());
        }
    }
}

/// Rejects a client that speaks another protocol. The listener reports it when the connection ends.
fn check_opening(socket: &SharedStream, input: &[u8]) -> Result<(), Close> {
    let opening = Opening::of(input);
    socket.set_opening(opening);
    match opening {
        Opening::Tls => Err(Close::protocol_error("this port does not use TLS")),
        Opening::Proxy => Err(Close::protocol_error("this port does not accept the PROXY protocol")),
        // The parser rejects HTTP at any position.
        Opening::Http | Opening::Redis | Opening::Other => Ok(()),
    }
}

/// Reads more input, and sends the messages of the connection's subscriptions meanwhile.
async fn read_and_publish(executor: &mut Executor<'_>, input: &mut Vec<u8>) -> io::Result<usize> {
    loop {
        tokio::select! {
            read = executor.io.read_buf(input) => return read,
            () = executor.sentinel.announce_loss(&mut executor.replies) => {}
        }
        executor.flush().await?;
    }
}

async fn idle_at_stop(socket: &SharedStream, mut stopping: watch::Receiver<bool>) {
    drop(stopping.wait_for(|stopping| *stopping).await);
    while !socket.is_idle() {
        sleep(STOP_INTERVAL).await;
    }
}

/// Closing a socket with unread input resets the connection, and the client could lose the last replies.
async fn discard_input(io: &mut ClientIo) {
    let mut discarded = vec![0; INPUT_BYTES];
    while let Ok(Ok(1..)) = timeout(LINGER_PAUSE, io.read(&mut discarded)).await {}
}
