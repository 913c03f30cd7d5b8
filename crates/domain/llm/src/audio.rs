//! Finds the duration of an audio file without decoding it.

mod mp4;
mod webm;

use memchr::memmem;

use self::mp4::mp4;
use self::webm::webm;

/// Opus at 6 kbit/s, the lowest nominal bitrate among the formats that providers accept.
const LOWEST_BYTES_PER_SECOND: u64 = 750;

/// Returns a file's duration in seconds, rounded up. A file that cannot be measured counts at the lowest bitrate.
pub(crate) fn audio_seconds(file: &[u8]) -> u64 {
    let stated = match file {
        [b'R', b'I', b'F', b'F', ..] => wav(file),
        [b'f', b'L', b'a', b'C', ..] => flac(file),
        [b'O', b'g', b'g', b'S', ..] => ogg(file),
        [_, _, _, _, b'f', b't', b'y', b'p', ..] => mp4(file),
        [0x1A, 0x45, 0xDF, 0xA3, ..] => webm(file),
        _ => mpeg(file),
    };

    // An encoder that writes to a pipe leaves the duration at 0 or sets all its bits.
    stated.filter(|seconds| (1..=file.len() as u64).contains(seconds)).unwrap_or(seconds_at_lowest_bitrate(file.len()))
}

pub(crate) fn seconds_at_lowest_bitrate(bytes: usize) -> u64 {
    (bytes as u64).div_ceil(LOWEST_BYTES_PER_SECOND)
}

fn micros_at_lowest_bitrate(bytes: &[u8]) -> u64 {
    bytes.len() as u64 * 1_000_000 / LOWEST_BYTES_PER_SECOND
}

/// Measures the data itself, because streamed files have no valid length field.
fn wav(file: &[u8]) -> Option<u64> {
    let format = after(file, b"fmt ")?;
    let bits_per_second = little(format, 6, 2)? * little(format, 8, 4)? * little(format, 18, 2)?;
    let byte_rate = little(format, 12, 4)?.min(bits_per_second / 8);
    seconds(after(format, b"data")?.get(4..)?.len() as u64, byte_rate)
}

/// Reads the stream info block (RFC 9639, 8.2). A streamed file has no total there, so its frames are counted.
fn flac(file: &[u8]) -> Option<u64> {
    let fields = big(file, 18, 8)?;
    let samples = match fields & ((1 << 36) - 1) {
        0 => flac_frames(file)? * big(file, 10, 2)?,
        total => total,
    };
    seconds(samples, fields >> 44)
}

/// Counts the headers with the first frame's sync code, sample rate and bit depth. A chance match only raises the count.
fn flac_frames(file: &[u8]) -> Option<u64> {
    let (mut rest, mut is_last_metadata) = (file.get(4..)?, false);
    while !is_last_metadata {
        is_last_metadata = rest.first()? & 0x80 != 0;
        rest = rest.get(4 + big(rest, 1, 3)? as usize..)?;
    }
    let header = |at| big(rest, at, 4).map(|bits| bits & 0xFFFF_0F0F);
    let first = header(0).filter(|bits| bits >> 17 == 0x7FFC)?;
    Some(memchr::memchr_iter(0xFF, rest).filter(|at| header(*at) == Some(first)).count() as u64)
}

/// Reads the granule position of the last page (RFC 3533, 6). Chained streams restart it, so they have no duration.
fn ogg(file: &[u8]) -> Option<u64> {
    let header = file.get(28..)?;
    let rate =
        if header.starts_with(b"OpusHead") { 48_000 } else { little(header.strip_prefix(b"\x01vorbis")?, 5, 4)? };
    let samples = little(file, memmem::rfind(file, b"OggS\0")? + 6, 8)?;
    seconds(samples, rate).filter(|_| after(header, b"OggS\0\x02").is_none())
}

/// Adds up MP3 or AAC frames. Any bytes after the last valid frame count at the lowest bitrate.
fn mpeg(file: &[u8]) -> Option<u64> {
    let mut rest = file;
    if file.starts_with(b"ID3") {
        let tag_bytes = file.get(6..10)?.iter().fold(0, |size, byte| (size << 7) | usize::from(byte & 0x7F));
        rest = file.get(10 + tag_bytes..)?;
    }
    let mut total_us = 0;
    while let Some((bytes, duration_us)) = mp3_frame(rest).or_else(|| aac_frame(rest)) {
        rest = rest.get(bytes..).unwrap_or_default();
        total_us += duration_us;
    }
    seconds(total_us + micros_at_lowest_bitrate(rest), 1_000_000)
}

/// Returns the length in bytes and the duration in microseconds of a Layer III frame.
fn mp3_frame(frame: &[u8]) -> Option<(usize, u64)> {
    const MPEG_1_KBITS: [u64; 14] = [32, 40, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320];
    const MPEG_2_KBITS: [u64; 14] = [8, 16, 24, 32, 40, 48, 56, 64, 80, 96, 112, 128, 144, 160];
    const SAMPLE_RATES: [u64; 3] = [44_100, 48_000, 32_000];

    let [0xFF, version, rates, ..] = *frame else { return None };
    let (kbits, samples, divisor): (_, u64, u64) = match version & 0xFE {
        0xFA => (MPEG_1_KBITS, 1_152, 1),
        0xF2 => (MPEG_2_KBITS, 576, 2),
        0xE2 => (MPEG_2_KBITS, 576, 4),
        _ => return None,
    };
    let byte_rate = kbits.get(usize::from(rates >> 4).checked_sub(1)?)? * 125;
    let sample_rate = SAMPLE_RATES.get(usize::from((rates >> 2) & 3))? / divisor;
    let padding = usize::from((rates >> 1) & 1);
    Some(((samples * byte_rate / sample_rate) as usize + padding, (samples * 1_000_000).div_ceil(sample_rate)))
}

/// Returns the length in bytes and the duration in microseconds of an ADTS frame.
fn aac_frame(frame: &[u8]) -> Option<(usize, u64)> {
    const SAMPLE_RATES: [u64; 13] =
        [96_000, 88_200, 64_000, 48_000, 44_100, 32_000, 24_000, 22_050, 16_000, 12_000, 11_025, 8_000, 7_350];

    let header = big(frame, 0, 7).filter(|header| (header >> 40) & 0xFFF6 == 0xFFF0)?;
    let sample_rate = SAMPLE_RATES.get(((header >> 34) & 0xF) as usize)?;
    let (bytes, samples) = ((header >> 13) & 0x1FFF, 1_024 * ((header & 3) + 1));
    (bytes >= 7).then_some((bytes as usize, (samples * 1_000_000).div_ceil(*sample_rate)))
}

fn seconds(units: u64, per_second: u64) -> Option<u64> {
    (per_second > 0).then(|| units.div_ceil(per_second))
}

fn after<'a>(bytes: &'a [u8], marker: &[u8]) -> Option<&'a [u8]> {
    memmem::find(bytes, marker).map(|at| &bytes[at + marker.len()..])
}

fn big(bytes: &[u8], at: usize, length: usize) -> Option<u64> {
    Some(bytes.get(at..at + length)?.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

fn little(bytes: &[u8], at: usize, length: usize) -> Option<u64> {
    big(bytes, at, length).map(|number| number.swap_bytes() >> (64 - 8 * length))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Mono, 8 kHz, 8 bits, without length fields.
    pub(crate) fn wav_of(seconds: usize) -> Vec<u8> {
        let header = b"RIFF\0\0\0\0WAVEfmt \x10\0\0\0\x01\0\x01\0\x40\x1F\0\0\x40\x1F\0\0\x01\0\x08\0data\0\0\0\0";
        [header.to_vec(), vec![0; 8_000 * seconds]].concat()
    }

    #[test]
    fn each_format_states_its_duration_and_survives_truncation() {
        let join = |parts: &[&[u8]]| parts.concat();
        let frames = join(&[b"\xFF\xFB\x90\0", &[0; 413]]).repeat(260);
        let webm = b"\x1A\x45\xDF\xA3\x80\x2A\xD7\xB1\x83\x0F\x42\x40\x44\x89\x88";
        let stream_info = join(&[b"fLaC\x80\0\0\x22\x10\0\x10\0", &[0; 6], &(8_000_u64 << 44).to_be_bytes(), &[0; 16]]);
        for (format, file) in [
            ("wav", wav_of(7)),
            ("mp3", join(&[b"ID3\x04\0\0\0\0\0\x02..", &frames])),
            ("flac", join(&[b"fLaC", &[0; 14], &((8_000_u64 << 44) + 56_000).to_be_bytes()])),
            ("opus", join(&[b"OggS", &[0; 24], b"OpusHeadOggS\0\x04", &336_000_u64.to_le_bytes()])),
            ("mp4", join(&[b"....ftypmoov....mvhd", &[0; 12], &10_u32.to_be_bytes(), &61_u32.to_be_bytes()])),
            ("webm", join(&[webm, &6_500_f64.to_be_bytes(), b"\x1F\x43\xB6\x75"])),
            ("aac", b"\xFF\xF1\x58\x40\x01\x1F\xFC\0".repeat(160)),
            ("streamed flac", join(&[&stream_info, &b"\xFF\xF8\xC4\x08....".repeat(13)])),
            ("flac without frames", join(&[b"fLaC", &[0; 5_000]])),
            ("unknown", vec![1; 5_000]),
        ] {
            assert_eq!(audio_seconds(&file), 7, "{format}");
            assert!((0..file.len().min(64)).all(|end| audio_seconds(&file[..end]) <= 7), "{format}");
        }
    }

    #[test]
    fn each_frame_counts_at_its_own_sample_rate() {
        let mp3 = |header: &[u8], bytes: usize| [header, &vec![0; bytes - 4]].concat();
        for (format, at_48_khz, at_8_khz, expected) in [
            ("mp3", mp3(b"\xFF\xFB\x94\0", 384), mp3(b"\xFF\xE3\x18\xC0", 72), 73),
            ("aac", b"\xFF\xF1\x4C\x40\x01\x1F\xFC\0".to_vec(), b"\xFF\xF1\x6C\x40\x01\x1F\xFC\0".to_vec(), 129),
        ] {
            assert_eq!(audio_seconds(&[at_48_khz.repeat(3), at_8_khz.repeat(1_000)].concat()), expected, "{format}");
        }
    }
}
