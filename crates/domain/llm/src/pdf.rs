//! Bounds the tokens of a PDF by its pages and its text. It scans the file, because a parser would trust its offsets.

use std::io::Read;

use flate2::bufread::ZlibDecoder;
use memchr::memmem;

/// A file that inflates to more has no known bound.
const MAX_INFLATED_BYTES: u64 = 8 << 20;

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
/// no PDF, is encrypted, or is too large to measure.
pub(crate) fn pdf_tokens(file: &[u8], image_tokens: u64) -> Option<u64> {
    let (mut rest, mut tally, mut room) = (file.strip_prefix(b"%PDF-")?, Tally::default(), MAX_INFLATED_BYTES);
    while let Some(at) = memmem::find(rest, b"stream") {
        let (objects, after) = (&rest[..at], &rest[at + "stream".len()..]);
        let end = memmem::find(after, b"endstream")?;
        tally.objects(objects)?;
        rest = &after[end + "endstream".len()..];

        let dictionary = &objects[memmem::rfind(objects, b" obj").unwrap_or(0)..];
        let has = |name: &str| memmem::find(dictionary, name.as_bytes()).is_some();
        if values(dictionary, "/Subtype").any(|value| value.starts_with(b"/Image")) {
            continue;
        }
        let (data, mut inflated) = (after[..end].trim_ascii_start(), Vec::new());
        let is_inflated = has("/Filter") && ZlibDecoder::new(data).take(room).read_to_end(&mut inflated).is_ok();
        room = room.checked_sub(inflated.len() as u64).filter(|room| *room > 0)?;
        match (has("/ObjStm"), has("/Filter")) {
            (true, true) => tally.objects(is_inflated.then_some(&inflated)?)?,
            (true, false) => tally.objects(data)?,
            (false, is_encoded) => tally.content(if is_encoded { &inflated } else { data }),
        }
    }
    tally.objects(rest)?;

    let pages = Some(tally.page_objects.max(tally.largest_count)).filter(|pages| *pages > 0)?;
    let per_page = image_tokens + tally.longest_text.max(TEXT_TOKENS_PER_PAGE);
    Some(pages.saturating_mul(per_page).max(pages.saturating_mul(image_tokens).saturating_add(tally.text_bytes)))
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
            ("no page", file("", ("", short)), None),
            ("encryption", file("<</Type/Page>> <</Encrypt 3 0 R>>", ("", short)), None),
            ("a bomb", file(one, ("", &" ".repeat(9 << 20))), None),
            ("another file", b"PK /Type/Page".to_vec(), None),
        ] {
            assert_eq!(pdf_tokens(&file, 1_000), expected, "{claim}");
        }
    }
}
