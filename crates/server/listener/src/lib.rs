//! Accepts client connections for all protocols: bounds, timeouts and TLS.

#![warn(missing_docs)]

mod bearer;
mod client_io;
mod connection_table;
mod disconnect;
mod handshake_failures;
mod interrupt;
mod listener;
mod open_files;
mod opening;
mod protocol;
mod shared_stream;
mod tls;
mod warning;
mod wrong_settings;

pub use bearer::bearer_token;
pub use client_io::ClientIo;
pub use connection_table::{Admission, ConnectionTable};
pub use disconnect::{GRACE, attend, attend_decision, gone};
pub use interrupt::unless;
pub use listener::{Listener, Port};
pub use opening::Opening;
pub use protocol::{Client, Protocol};
pub use shared_stream::{InUse, KeepIdle, SharedStream};
pub use tls::Tls;
pub use warning::Warning;
