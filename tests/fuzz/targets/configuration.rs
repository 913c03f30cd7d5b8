//! Fuzzes the parsing of configuration files.
#![no_main]

use std::path::PathBuf;

use tollgate_config::{Config, Flags};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let file = PathBuf::from(format!("/dev/shm/tollgate-fuzz-{}.yaml", std::process::id()));
    std::fs::write(&file, bytes).expect("there is memory");
    let flags = Flags { config: Some(file), ..Flags::default() };

    // A mistake is told in one line.
    if let Err(error) = Config::load(&flags, []) {
        assert_eq!(error.to_string().lines().count(), 1, "{error}");
    }
});
