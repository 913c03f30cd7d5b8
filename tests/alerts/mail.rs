//! Mock SMTP servers on which deliveries fail.
#![expect(clippy::disallowed_types, reason = "a server is made of sockets")]

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Behaviour of a mail server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mailing {
    /// Takes connections and says nothing.
    Silent,
    /// Refuses every account, and says all that it was sent.
    Refusing,
}

/// A mail server, by its port. It ends with the runtime of the test.
pub(crate) async fn mail_server(mailing: Mailing) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("there is a free port");
    let port = listener.local_addr().expect("it is bound").port();
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(async move {
                match mailing {
                    Mailing::Silent => {
                        let _kept_open = connection;
                        std::future::pending::<()>().await;
                    }
                    // A client that goes away was refused.
                    Mailing::Refusing => drop(refuse(connection).await),
                }
            });
        }
    });
    port
}

async fn refuse(connection: TcpStream) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    connection.write_all(b"220 here\r\n").await?;
    let mut line = String::new();
    while connection.read_line(&mut line).await? > 0 {
        let said = match line.split_whitespace().next() {
            Some("EHLO") => "250-here\r\n250 AUTH PLAIN LOGIN\r\n".to_owned(),
            Some("QUIT") => return Ok(()),
            _ => format!("535 5.7.8 not with {}\r\n", line.trim()),
        };
        connection.write_all(said.as_bytes()).await?;
        line.clear();
    }
    Ok(())
}

/// The mailboxes of a server that greylists.
#[derive(Default)]
pub(crate) struct Mailboxes {
    /// Until this is set, the address `grey@example.org` gets 451.
    pub(crate) accepts_all: bool,
    /// The recipients of all accepted messages.
    pub(crate) received: Vec<String>,
}

/// Starts a server that greylists, and returns its port.
pub(crate) async fn greylisting_server(mailboxes: Arc<Mutex<Mailboxes>>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("there is a free port");
    let port = listener.local_addr().expect("it is bound").port();
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(greylist(connection, Arc::clone(&mailboxes)));
        }
    });
    port
}

async fn greylist(connection: TcpStream, mailboxes: Arc<Mutex<Mailboxes>>) -> std::io::Result<()> {
    let (reader, mut writer) = connection.into_split();
    let (mut lines, mut to) = (BufReader::new(reader).lines(), Vec::new());
    writer.write_all(b"220 here\r\n").await?;
    while let Some(line) = lines.next_line().await? {
        match line.strip_prefix("RCPT TO:<").and_then(|address| address.split('@').next()) {
            Some("grey") if !mailboxes.lock().accepts_all => {
                writer.write_all(b"451 4.7.1 greylisted\r\n").await?;
                continue;
            }
            Some(name) => to.push(name.to_owned()),
            None if line == "DATA" => {
                writer.write_all(b"354 go ahead\r\n").await?;
                while lines.next_line().await?.is_some_and(|line| line != ".") {}
                mailboxes.lock().received.append(&mut to);
            }
            None => {}
        }
        writer.write_all(b"250 OK\r\n").await?;
    }
    Ok(())
}
