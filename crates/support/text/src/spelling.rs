//! Recognizes another spelling of a name, and tells it from a similar name with another meaning.
//!
//! Every check for typos uses this one measure. [`nearest`] suggests a name for one that is known to be wrong.
//! [`is_lookalike`] is stricter, because it casts doubt on a name that may be right.

/// Nobody types a longer name, and the edit distance takes quadratic time.
const MAX_NAME_BYTES: usize = 128;

/// Words that a name has after its subject, and that people omit: `cert` for `cert_file`.
const OMITTED_ENDINGS: [&str; 6] = ["file", "id", "mb", "ms", "threshold", "url"];

/// The distance of an omitted ending, or an added `id`. It earns a suggestion, but is no typo.
const ENDING_DISTANCE: usize = 2;

/// Returns the known name that differs least from `written`: in case and punctuation, by slips of the finger, or by an
/// ending such as `_file`. Of equally near names, the first wins.
pub fn nearest<'a>(written: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let written = words_of(written);
    let candidates = known.into_iter().filter_map(|name| Some((distance(&written, &words_of(name))?, name)));
    candidates.min_by_key(|(distance, _)| *distance).map(|(_, name)| name)
}

/// Returns whether two different names differ only in case and punctuation, or by one slip of the finger.
pub fn is_lookalike(first: &str, second: &str) -> bool {
    first != second && distance(&words_of(first), &words_of(second)).is_some_and(|distance| distance <= 1)
}

/// Splits a name in `snake_case`, `kebab-case` or `camelCase` into numbers and lowercase words. An overlong name has
/// none.
pub fn words_of(name: &str) -> Vec<String> {
    if name.len() > MAX_NAME_BYTES {
        return Vec::new();
    }
    let mut spaced = String::new();
    let mut previous = ' ';
    for letter in name.chars() {
        if (previous.is_lowercase() && letter.is_uppercase()) || previous.is_ascii_digit() != letter.is_ascii_digit() {
            spaced.push(' ');
        }
        spaced.push(if letter.is_alphanumeric() { letter.to_ascii_lowercase() } else { ' ' });
        previous = letter;
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

/// Counts the slips between two names. Returns `None` if `written` is more likely another name.
fn distance(written: &[String], meant: &[String]) -> Option<usize> {
    let ((written_ending, written_subject), (ending, subject)) = (written.split_last()?, meant.split_last()?);
    if written.concat() == meant.concat() {
        Some(0)
    } else if written.len() == meant.len() {
        written.iter().zip(meant).map(|(word, meant)| slips(word, meant)).sum()
    } else {
        let omits_ending = written == subject && OMITTED_ENDINGS.contains(&ending.as_str());
        (omits_ending || (written_subject == meant && written_ending == "id")).then_some(ENDING_DISTANCE)
    }
}

/// Counts the slips that turn `meant` into `word`. Returns `None` if `word` is more likely another word.
fn slips(word: &str, meant: &str) -> Option<usize> {
    let distance = strsim::osa_distance(word, meant);
    let (written, letters) = (word.chars().count(), meant.chars().count());
    let allowed = match (written.min(letters), written.max(letters)) {
        // Numbers differ by design.
        _ if meant.starts_with(|letter: char| letter.is_ascii_digit()) => 0,
        // Two exchanged letters, as in `pre` for `per`, are one slip here but two replacements.
        _ if distance == 1 && strsim::levenshtein(word, meant) == 2 => 1,
        // `ms` and `s` are different units, and so are `rpm` and `rps`.
        (_, ..=2) | (3, 3) => 0,
        // Another initial makes another short word: `cost` and `host`, or `zip` and `ip`.
        (..=4, _) if word.chars().next() != meant.chars().next() => 0,
        _ if letters < 8 => 1,
        _ => 2,
    };
    (distance <= allowed).then_some(distance)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_resemble_a_name_and_its_real_neighbors_do_not() {
        for typo in ["eu-wset-1", "eu-wes-1", "eu-weest-1", "eu-wrst-1", "ue-west-1", "EU_west1", "euWest1"] {
            assert!(is_lookalike("eu-west-1", typo) && is_lookalike(typo, "eu-west-1"), "{typo}");
        }
        for other in ["eu-west-1", "eu-west-2", "eu-west-12", "eu-east-1", "us-west-1", "au-west-1", "eu-west-1a", ""] {
            assert!(!is_lookalike("eu-west-1", other), "{other}");
        }
    }

    #[test]
    fn a_similar_name_with_another_meaning_is_not_suggested() {
        for (written, known) in [
            ("requests_per_second", "requests_per_minute"),
            ("requests_per_month", "requests_per_minute"),
            ("port", "cors"),
            ("path", "auth"),
            ("rps", "rpm"),
            ("timeout_s", "timeout_ms"),
            ("cache_gb", "cache_mb"),
            ("max_calls", "min_calls"),
            ("ca_file", "key_file"),
            ("max_cost", "max_loss"),
            ("cost", "host"),
            ("zip", "ip"),
            ("zone-a", "zone-b"),
            ("r1", "r2"),
            ("rack12", "rack21"),
            ("東京", "大阪"),
            ("", "by"),
            (&"a".repeat(200), &"b".repeat(200)),
        ] {
            assert_eq!(nearest(written, [known]), None, "{written}");
        }
    }

    #[test]
    fn a_suggestion_may_be_further_away_than_a_lookalike() {
        for (written, meant) in [("cert", "cert_file"), ("user_id", "user"), ("algorythem", "algorithm")] {
            assert_eq!(nearest(written, ["key_file", meant]), Some(meant));
            assert!(!is_lookalike(written, meant), "{written}");
        }
        assert_eq!(nearest("User", ["users", "user"]), Some("user"));
    }
}
