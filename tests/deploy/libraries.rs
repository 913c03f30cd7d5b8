//! Runs popular rate limiting libraries, unchanged, against the Redis protocol listener.
//!
//! The tests named `debian_*` need Ruby and PHP, which `cargo xtask test --all` installs.

mod application;
mod comparison;
mod excluded;
mod failures;
mod traefik;
