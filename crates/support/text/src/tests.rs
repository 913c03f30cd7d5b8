use std::io::{self, BufReader, Read};

use crate::decoder::CHUNK_BYTES;
use crate::{DecodeError, Encoding, TextReader, decode, lenient_reader, lines, normalize_lines};

/// Checks that decoding in memory and as a stream both give the expected result.
#[track_caller]
fn check(bytes: &[u8], expected: Result<&str, DecodeError>) {
    let expected = expected.map(str::to_owned);
    assert_eq!(decode(bytes), expected);
    assert_eq!(stream(bytes, "utf-8").map_err(|error| error.to_string()), expected.map_err(|error| error.to_string()));
}

fn stream(bytes: &[u8], label: &str) -> io::Result<String> {
    io::read_to_string(TextReader::new(bytes, label.parse().expect("a label")))
}

fn utf16(text: &str) -> [Vec<u8>; 2] {
    [u16::to_le_bytes, u16::to_be_bytes].map(|bytes| text.encode_utf16().flat_map(bytes).collect())
}

fn utf32(text: &str) -> [Vec<u8>; 2] {
    [u32::to_le_bytes, u32::to_be_bytes].map(|bytes| text.chars().map(u32::from).flat_map(bytes).collect())
}

fn marked_forms(text: &str) -> [Vec<u8>; 3] {
    let marked = format!("\u{feff}{text}");
    let [little, big] = utf16(&marked);
    [marked.into_bytes(), little, big]
}

#[test]
fn a_byte_order_mark_overrides_the_chosen_encoding() {
    for text in ["", "a", "id,text\r\n1,café 🙂\r", "Привет, мир\n", "a\u{feff}b", "pä\u{1}ss"] {
        check(text.as_bytes(), Ok(text));
        for bytes in marked_forms(text) {
            check(&bytes, Ok(text));
            assert_eq!(stream(&bytes, "windows-1250").expect("valid"), text);
        }
    }
}

#[test]
fn characters_and_line_numbers_span_chunks() {
    for offset in 1..8 {
        let text = "a".repeat(2 * CHUNK_BYTES - offset) + "🙂é";
        marked_forms(&text).iter().for_each(|bytes| check(bytes, Ok(&text)));
    }
    let late = [&b"a"[..], "\r\n".repeat(CHUNK_BYTES).as_bytes(), b"\xe9"].concat();
    check(&late, Err(DecodeError::Malformed { encoding: Encoding::UTF_8, line: CHUNK_BYTES as u64 + 1 }));
}

#[test]
fn legacy_encodings_are_read_only_by_name() {
    for (label, text) in [
        ("windows-1250", "\nDobrý večer"),
        ("latin1", "\ncafé für 5 €"),
        ("cp1251", "\nПривет, как дела"),
        ("Shift-JIS", "\nこんにちは、世界。"),
        ("gbk", "\n请总结这篇文章"),
    ] {
        let bytes = encoding_rs::Encoding::for_label(label.as_bytes()).expect("a label").encode(text).0;
        check(&bytes, Err(DecodeError::Malformed { encoding: Encoding::UTF_8, line: 2 }));
        assert_eq!(stream(&bytes, label).expect("valid"), text);
    }
    for label in ["utf-7", "utf-32", "iso-2022-kr", ""] {
        assert!(label.parse::<Encoding>().is_err(), "{label}");
    }
}

#[test]
fn utf32_and_unmarked_utf16_are_rejected() {
    for bytes in [utf16("id\n1\n"), utf32("id\n1\n"), utf32("\u{feff}id\n1\n")].concat() {
        check(&bytes, Err(DecodeError::Nul { line: 1 }));
    }
    assert_eq!(stream(&utf16("café\n")[1], "utf-16be").expect("valid"), "café\n");
}

#[test]
fn errors_name_the_cause_and_the_line() {
    let encoding = Encoding::UTF_8;
    check(b"\x1f\x8b\x08\0", Err(DecodeError::Compressed("gzip")));
    check(b"%PDF-1.7\n", Err(DecodeError::Format("a PDF document")));
    check(b"caf\xc3\xa9\r\n\rcaf\xe9\n", Err(DecodeError::Malformed { encoding, line: 3 }));
    check(b"\xef\xbb\xbfcaf\xe9", Err(DecodeError::Damaged { encoding, line: 1 }));
    check(b"first line\n\0second", Err(DecodeError::Nul { line: 2 }));
    check(b"\xff\xfea\0\n\0b", Err(DecodeError::Damaged { encoding: "utf-16le".parse().expect("a label"), line: 2 }));
}

#[test]
fn the_option_is_advised_only_where_it_helps() {
    let advice = |bytes: &[u8]| DecodeError::advise_encoding(&stream(bytes, "utf-8").expect_err("invalid"));
    assert!(advice(b"caf\xe9").is_some_and(|advice| advice.starts_with("line 1") && advice.contains("`encoding`")));
    assert!(advice(b"a\0").is_some_and(|advice| advice.ends_with("utf-16le")));
    assert_eq!((advice(b"\xef\xbb\xbfcaf\xe9"), advice(b"%PDF-")), (None, None));
}

#[test]
fn all_line_endings_are_equivalent() {
    let text = "a\r\nb\r\r\u{feff}c\ntoo long\r\nlast";
    assert_eq!(normalize_lines(text), "a\nb\n\nc\ntoo long\nlast");
    for split in 0..text.len() {
        let (first, second) = text.as_bytes().split_at(split);
        let lines = lines(BufReader::new(first.chain(second)), 4);
        let lines: Vec<_> = lines.map(|line| line.unwrap_or_else(|error| error.to_string())).collect();
        assert_eq!(lines, ["a", "b", "", "c", "the line is longer than 4 bytes", "last"]);
    }
}

#[test]
fn lines_end_after_a_decoding_error() {
    let lines: Vec<_> = lines(TextReader::new(&b"a\n\xff\nb"[..], Encoding::UTF_8), 9).map(Result::ok).collect();
    assert_eq!(lines, [Some("a".to_owned()), None]);
}

#[test]
fn lenient_reading_decodes_marked_text_and_passes_other_bytes_on() {
    let read = |bytes: &[u8]| {
        let mut read = Vec::new();
        lenient_reader(bytes).read_to_end(&mut read).expect("memory can be read");
        read
    };
    marked_forms("café\rthé\r\n").iter().for_each(|bytes| assert_eq!(read(bytes), "café\nthé\n".as_bytes()));
    assert_eq!(read(b"th\xe9\r"), b"th\xe9\n");
}
