//! Compatibility: the stored data of every release opens, and the documented interfaces of the latest one remain.
//!
//! `recorder/record.py` writes the fixtures in `tests/fixtures`. Each guard reads the recorded and the current version of
//! an interface in the same way, and reports what was removed, changed or made required. Additions pass.

mod anonymous_clients;
mod checksums;
mod command_line;
mod configuration;
mod conversation;
mod counter_encoding;
mod encoding_3;
mod fixture;
mod full_backup;
mod metrics;
mod openapi;
mod resp;
mod shape;
mod stored_data;
mod stored_limits;
mod surface;
