//! Recognizes a name that is probably a typo of another.

use strsim::osa_distance;

/// Parts of a name up to this length, such as `eu`, `1` or `b`, differ by design.
const SHORT_PART: usize = 2;

/// Nobody types a longer word, and the edit distance takes quadratic time.
const LONG_PART: usize = 64;

/// Returns whether two different names differ only in case and punctuation, or by one slip of the finger within a word.
pub fn is_lookalike(first: &str, second: &str) -> bool {
    let (left, right) = (parts(first), parts(second));
    if left.concat() == right.concat() {
        return first != second;
    }
    let mut differing = left.iter().zip(&right).filter(|(left, right)| left != right);
    let (Some((word, other)), None) = (differing.next(), differing.next()) else { return false };
    if left.len() != right.len() || word.starts_with(|letter: char| letter.is_ascii_digit()) {
        return false;
    }

    let is_slip = word.len().abs_diff(other.len()) <= 1 && word.len() <= LONG_PART && osa_distance(word, other) == 1;
    let is_reversed = word.chars().rev().eq(other.chars());
    is_slip && (word.len().max(other.len()) > SHORT_PART || is_reversed)
}

/// Splits a name into lowercase words and numbers.
fn parts(name: &str) -> Vec<String> {
    let pieces = name.split(|letter: char| !letter.is_ascii_alphanumeric());
    let runs = pieces.flat_map(|piece| piece.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()));
    runs.map(|run| String::from_utf8_lossy(run).to_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_resemble_a_name_and_its_real_neighbors_do_not() {
        for typo in ["eu-wset-1", "eu-wes-1", "eu-weest-1", "eu-wrst-1", "ue-west-1", "EU_west1"] {
            assert!(is_lookalike("eu-west-1", typo), "{typo}");
        }
        for other in ["eu-west-1", "eu-west-2", "eu-west-12", "eu-east-1", "us-west-1", "au-west-1", "eu-west-1a", ""] {
            assert!(!is_lookalike("eu-west-1", other), "{other}");
        }
        assert!(!is_lookalike("zone-a", "zone-b") && !is_lookalike("r1", "r2"));
    }
}
