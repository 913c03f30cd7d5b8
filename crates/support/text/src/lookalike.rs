//! Recognizes a name that is probably a typo of another.

/// Parts of a name up to this length, such as `eu`, `1` or `b`, differ by design.
const SHORT_PART: usize = 2;

/// Returns whether two different names differ only in case and punctuation, or by one slip of the finger within a word.
pub fn is_lookalike(first: &str, second: &str) -> bool {
    let (left, right) = (parts(first), parts(second));
    if left.concat() == right.concat() {
        return first != second;
    }
    let mut differing = left.iter().zip(&right).filter(|(left, right)| left != right);
    let (Some((word, other)), None) = (differing.next(), differing.next()) else { return false };
    let (word, other) = (word.as_bytes(), other.as_bytes());
    let is_slip = is_swap(word, other) || word.len().max(other.len()) > SHORT_PART && is_one_edit(word, other);
    is_slip && left.len() == right.len() && !word[0].is_ascii_digit()
}

/// Splits a name into lowercase words and numbers.
fn parts(name: &str) -> Vec<String> {
    let pieces = name.split(|letter: char| !letter.is_ascii_alphanumeric());
    let runs = pieces.flat_map(|piece| piece.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()));
    runs.map(|run| String::from_utf8_lossy(run).to_lowercase()).collect()
}

/// Returns whether one letter is added, removed or replaced.
fn is_one_edit(left: &[u8], right: &[u8]) -> bool {
    let (left, right) = without_common_ends(left, right);
    left.len() <= 1 && right.len() <= 1
}

/// Returns whether two neighboring letters are exchanged.
fn is_swap(left: &[u8], right: &[u8]) -> bool {
    matches!(without_common_ends(left, right), ([a, b], [c, d]) if (a, b) == (d, c))
}

fn without_common_ends<'a>(left: &'a [u8], right: &'a [u8]) -> (&'a [u8], &'a [u8]) {
    let start = left.iter().zip(right).take_while(|(a, b)| a == b).count();
    let (left, right) = (&left[start..], &right[start..]);
    let end = left.iter().rev().zip(right.iter().rev()).take_while(|(a, b)| a == b).count();
    (&left[..left.len() - end], &right[..right.len() - end])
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
