//! Bounds the tokens of a PDF by its pages and its text. It scans the file, because a parser would trust its offsets.

use std::io::Read;

use flate2::bufread::ZlibDecoder;
use memchr::memmem;

/// The streams of one request's files that are measured.
pub(crate) const MAX_DECODED_BYTES: u64 = 8 << 20;

/// A stream counts as at least this, because each takes a decoder.
const MIN_STREAM_BYTES: u64 = 2 << 10;

/// A dense page, for text in an encoding that is not measured.
const TEXT_TOKENS_PER_PAGE: u64 = 3_000;

/// What the objects and streams of a file have shown so far.
#[derive(Default)]
struct Tally {
    page_objects: u64,
    largest_count: u64,
    text_bytes: u64,
    /// Several pages can show one stream.
    longest_text: u64,
}

/// Returns the most tokens of a PDF, of which a provider reads each page's text and image. `None` means that the file is
/// no PDF, cannot be decoded, or exceeds the `room` that is left of [`MAX_DECODED_BYTES`].
pub(crate) fn pdf_tokens(file: &[u8], image_tokens: u64, room: &mut u64) -> Option<u64> {
    let (mut rest, mut tally) = (file.strip_prefix(b"%PDF-")?, Tally::default());
    while let Some(at) = start_of_stream(rest) {
        let (objects, after) = (&rest[..at], &rest[at + "stream".len()..]);
        let end = memmem::find(after, b"endstream")?;
        tally.objects(objects)?;
        rest = &after[end + "endstream".len()..];

        let dictionary = &objects[memmem::rfind(objects, b" obj").unwrap_or(0)..];
        if values(dictionary, "/Subtype").any(|value| value.starts_with(b"/Image")) {
            continue;
        }
        let content = decode(dictionary, after[..end].trim_ascii_start(), room)?;
        if memmem::find(dictionary, b"/ObjStm").is_some() {
            tally.objects(&content)?;
        } else {
            tally.content(&content);
        }
    }
    tally.objects(rest)?;

    let pages = Some(tally.page_objects.max(tally.largest_count)).filter(|pages| *pages > 0)?;
    let per_page = image_tokens + tally.longest_text.max(TEXT_TOKENS_PER_PAGE);
    Some(pages.saturating_mul(per_page).max(pages.saturating_mul(image_tokens).saturating_add(tally.text_bytes)))
}

/// Finds the keyword, which follows a dictionary. Names and strings can contain the word too.
fn start_of_stream(text: &[u8]) -> Option<usize> {
    memmem::find_iter(text, "stream").find(|at| text[..*at].trim_ascii_end().ends_with(b">>"))
}

/// Applies a stream's filters, if they are Flate or ASCII85.
fn decode(dictionary: &[u8], data: &[u8], room: &mut u64) -> Option<Vec<u8>> {
    let has = |name: &str| memmem::find(dictionary, name.as_bytes()).is_some();
    let mut content = if has("/ASCII85Decode") { ascii85(data)? } else { data.to_vec() };
    if has("/FlateDecode") {
        let compressed = std::mem::take(&mut content);
        let read = ZlibDecoder::new(&compressed[..]).take(*room).read_to_end(&mut content);
        if read.is_err() {
            *room = 0;
        }
    } else if has("/Filter") && !has("/ASCII85Decode") || has("/LZWDecode") {
        return None;
    }
    *room = room.saturating_sub(MIN_STREAM_BYTES.max(content.len() as u64));
    (*room > 0).then_some(content)
}

fn ascii85(text: &[u8]) -> Option<Vec<u8>> {
    let (mut bytes, mut group) = (Vec::new(), Vec::new());
    let word = |group: &[u8]| {
        let digit = |at: usize| u64::from(group.get(at).map_or(84, |letter| letter - b'!'));
        Some(u32::try_from((0..5).fold(0, |word, at| word * 85 + digit(at))).ok()?.to_be_bytes())
    };
    for letter in text.iter().take_while(|letter| **letter != b'~').filter(|letter| !letter.is_ascii_whitespace()) {
        match letter {
            b'z' if group.is_empty() => bytes.extend([0; 4]),
            b'!'..=b'u' => group.push(*letter),
            _ => return None,
        }
        if group.len() == 5 {
            bytes.extend(word(&std::mem::take(&mut group))?);
        }
    }
    if let Some(length) = group.len().checked_sub(1) {
        bytes.extend(&word(&group)?[..length]);
    }
    Some(bytes)
}

impl Tally {
    /// Fails if the file is encrypted.
    fn objects(&mut self, text: &[u8]) -> Option<()> {
        let is_page = |value: &&[u8]| value.starts_with(b"/Page") && !value.get(5).is_some_and(u8::is_ascii_alphabetic);
        self.page_objects += values(text, "/Type").filter(is_page).count() as u64;
        for value in values(text, "/Count") {
            let digits = value.iter().take_while(|byte| byte.is_ascii_digit());
            let count =
                digits.fold(0_u64, |count, digit| count.saturating_mul(10).saturating_add((digit - b'0').into()));
            self.largest_count = self.largest_count.max(count);
        }
        memmem::find(text, b"/Encrypt").is_none().then_some(())
    }

    /// Counts the bytes of a content stream's strings. Other streams, such as fonts, are no text.
    fn content(&mut self, stream: &[u8]) {
        let has = |operator: &[u8]| stream.split(|byte| !byte.is_ascii_alphabetic()).any(|word| word == operator);
        if !(has(b"BT") && has(b"Tf")) {
            return;
        }
        let (mut depth, mut is_hex, mut is_escaped, mut half_bytes) = (0_u64, false, false, 0);
        for byte in stream {
            half_bytes += if depth > 0 { 2 } else { u64::from(is_hex) };
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'(' => depth += 1,
                b')' => depth = depth.saturating_sub(1),
                b'<' | b'>' if depth == 0 => is_hex = *byte == b'<',
                _ => {}
            }
        }
        self.text_bytes += half_bytes / 2;
        self.longest_text = self.longest_text.max(half_bytes / 2);
    }
}

/// Iterates over the text that follows each occurrence of a key.
fn values<'a>(text: &'a [u8], key: &'a str) -> impl Iterator<Item = &'a [u8]> {
    memmem::find_iter(text, key).map(move |at| text[at + key.len()..].trim_ascii_start())
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::ZlibEncoder;

    use super::*;

    fn file(objects: &str, (kind, content): (&str, &str)) -> Vec<u8> {
        let mut file = format!("%PDF-1.7\n{objects}\n9 0 obj <<{kind}/Filter/FlateDecode>> stream\n").into_bytes();
        ZlibEncoder::new(content.as_bytes(), Compression::fast()).read_to_end(&mut file).expect("it compresses");
        [&file[..], b"\nendstream endobj"].concat()
    }

    #[test]
    fn a_pdf_is_bounded_by_its_pages_and_its_text() {
        let (one, two) = ("<</Type /Pages /Count 1>> <</Type/Page>>", "<</Type/Page>> <</Type /Page/Parent 1 0 R>>");
        let (short, long) = ("BT /F1 9 Tf (Hi) Tj ET", format!("BT /F1 1 Tf ({}) Tj ET", "a".repeat(49_999)));
        for (claim, file, expected) in [
            ("one page", file(one, ("", short)), Some(4_000)),
            ("compressed objects", file("", ("/Type/ObjStm", two)), Some(8_000)),
            ("a page that the tree repeats", file("<</Count 10>> <</Type/Page>>", ("", short)), Some(40_000)),
            ("dense text on two pages", file(two, ("", &long)), Some(102_000)),
            ("the word in a name", file("<</Type/Page/Font/Bitstream>> <</Type/Page>>", ("", short)), Some(8_000)),
            ("another filter", b"%PDF-1.4 <</Type/Page>> <</Filter/LZWDecode>> stream x endstream".to_vec(), None),
            ("no page", file("", ("", short)), None),
            ("encryption", file("<</Type/Page>> <</Encrypt 3 0 R>>", ("", short)), None),
            ("a bomb", file(one, ("", &" ".repeat(9 << 20))), None),
            ("another file", b"PK /Type/Page".to_vec(), None),
        ] {
            assert_eq!(pdf_tokens(&file, 1_000, &mut { MAX_DECODED_BYTES }), expected, "{claim}");
        }
        assert_eq!(ascii85(b"87cURD]j7B\nEbo7~>").as_deref(), Some(&b"Hello world"[..]));
    }
}
