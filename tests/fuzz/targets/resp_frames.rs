//! Fuzzes the RESP parser. The result must not depend on how the network splits the input.
#![no_main]

// Depending on the crate would build the whole node with instrumentation.
#[path = "../../../crates/server/resp/src/frames.rs"]
mod frames;

use frames::{Frames, Malformed};

fn parse(bytes: &[u8], read_bytes: usize) -> (Vec<Vec<Vec<u8>>>, Option<Malformed>) {
    let (mut frames, mut input, mut commands) = (Frames::default(), Vec::new(), Vec::new());
    for read in bytes.chunks(read_bytes) {
        input.extend_from_slice(read);
        loop {
            let (length, malformed) = frames.parse(&mut input);
            commands.extend(frames.iter(&input[..length]).map(|words| words.map(<[u8]>::to_vec).collect()));
            if malformed.is_some() {
                return (commands, malformed);
            }
            if length == 0 {
                break;
            }
            input.drain(..length);
        }
    }
    (commands, None)
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let [read_bytes, input @ ..] = bytes {
        assert_eq!(parse(input, usize::from(*read_bytes) + 1), parse(input, usize::MAX));
    }
});
