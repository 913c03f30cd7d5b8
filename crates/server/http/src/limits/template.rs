//! Reads the requests of a list that differ from its first only in label values, by comparing the bytes between them.

use std::borrow::Cow;
use std::ops::Range;

use smallvec::SmallVec;
use tollgate_api::validate_label_value;
use tollgate_node::Label;

/// After this many mismatches, a list is too mixed to benefit.
const MAX_MISSES: u8 = 8;

/// The labels of all requests in a body.
pub(super) type Labels<'a> = SmallVec<[Label<'a>; 6]>;

/// The unread part of a body, in either format.
pub(super) trait Input<'a>: Copy {
    fn rest(&self) -> &'a [u8];

    /// Consumes `literal` if the input starts with it.
    fn literal(&mut self, literal: &[u8]) -> Option<()>;

    fn label_value(&mut self) -> Option<Cow<'a, str>>;

    /// Moves from the end of a request to the start of the next, if there is one.
    fn next_request(&mut self) -> Option<()>;

    /// Extends the range of a value in `request` to all bytes that [`Input::label_value`] consumes for it.
    fn encoded(request: &[u8], value: Range<usize>) -> Range<usize>;
}

/// A valid request, with gaps for its label values.
pub(super) struct Template<'a> {
    /// The request's labels. Those with a value in `escaped` have an empty one here.
    labels: Vec<(&'a str, &'a str)>,
    /// Values that are not borrowed, with the indexes of their labels.
    escaped: Vec<(String, usize)>,
    /// The bytes before each gap, and the index of its label.
    gaps: Vec<(&'a [u8], usize)>,
    tail: &'a [u8],
    misses: u8,
}

impl<'a> Template<'a> {
    /// Makes a gap for each value that is borrowed from `request`. Escaped and bound values stay fixed.
    /// Returns `None` if a label's name is not borrowed.
    pub(super) fn new<I: Input<'a>>(request: &'a [u8], labels: &[Label<'a>]) -> Option<Self> {
        let (mut borrowed, mut escaped) = (Vec::with_capacity(labels.len()), Vec::new());
        for (index, label) in labels.iter().enumerate() {
            match label {
                (Cow::Borrowed(name), Cow::Borrowed(value)) => borrowed.push((*name, *value)),
                (Cow::Borrowed(name), Cow::Owned(value)) => {
                    borrowed.push((*name, ""));
                    escaped.push((value.clone(), index));
                }
                (Cow::Owned(_), _) => return None,
            }
        }

        let locate = |(index, (_, value)): (usize, &Label<'_>)| {
            let start = request.element_offset(value.as_bytes().first()?)?;
            Some((I::encoded(request, start..start + value.len()), index))
        };
        let mut values: SmallVec<[_; 4]> = labels.iter().enumerate().filter_map(locate).collect();
        values.sort_unstable_by_key(|(range, _)| range.start);

        let (mut gaps, mut end) = (Vec::with_capacity(values.len()), 0);
        for (range, index) in values {
            gaps.push((&request[end..range.start], index));
            end = range.end;
        }
        Some(Self { labels: borrowed, escaped, gaps, tail: &request[end..], misses: 0 })
    }

    /// Reads up to `most` matching requests, appends their labels to `all`, and returns their number. The
    /// input stops at the end of the last one.
    pub(super) fn read_run(&mut self, input: &mut impl Input<'a>, all: &mut Labels<'a>, most: usize) -> usize {
        if self.misses == MAX_MISSES {
            return 0;
        }

        // Unlike `SmallVec`, a `Vec` does not branch on each access.
        let (mut ahead, mut labels, mut count) = (*input, std::mem::take(all).into_vec(), 0);
        let first = labels.len();
        while self.read(&mut ahead, &mut labels).is_some() {
            (*input, count) = (ahead, count + 1);
            if count == most || ahead.next_request().is_none() {
                break;
            }
        }
        labels.truncate(first + count * self.labels.len());
        *all = labels.into();
        self.misses += u8::from(count == 0);
        count
    }

    /// Reads one request and appends its labels. A mismatch leaves both arguments partly advanced.
    #[inline(always)]
    fn read(&self, input: &mut impl Input<'a>, all: &mut Vec<Label<'a>>) -> Option<()> {
        if let ([(name, _)], [(before, _)]) = (&*self.labels, &*self.gaps) {
            all.push(((*name).into(), read_gap(input, before)?));
        } else {
            self.read_labels(input, all)?;
        }
        if self.tail.is_empty() { Some(()) } else { input.literal(self.tail) }
    }

    /// Appends the template's labels, and fills their gaps in the order of the input.
    #[inline(always)]
    fn read_labels(&self, input: &mut impl Input<'a>, all: &mut Vec<Label<'a>>) -> Option<()> {
        let first = all.len();
        all.extend(self.labels.iter().map(|&(name, value)| (name.into(), value.into())));
        let labels = &mut all[first..];
        self.escaped.iter().for_each(|(value, index)| labels[*index].1 = value.clone().into());

        for (before, index) in &self.gaps {
            labels[*index].1 = read_gap(input, before)?;
        }
        Some(())
    }
}

/// Reads the literal `before`, and the valid label value that follows it.
#[inline(always)]
fn read_gap<'a>(input: &mut impl Input<'a>, before: &[u8]) -> Option<Cow<'a, str>> {
    input.literal(before)?;
    let value = input.label_value()?;
    validate_label_value(&value).ok()?;
    Some(value)
}

/// Like `slice::starts_with`, but avoids a `memcmp` call, which is slower for short literals.
#[inline(always)]
pub(super) fn starts_with(input: &[u8], literal: &[u8]) -> bool {
    let Some(start) = input.get(..literal.len()) else { return false };
    match literal.len() {
        ..8 => start.iter().eq(literal),
        8..16 => ends::<8>(start) == ends(literal),
        16..32 => ends::<16>(start) == ends(literal),
        32..64 => ends::<32>(start) == ends(literal),
        _ => start == literal,
    }
}

/// Returns the first and the last `N` bytes, which may overlap.
#[inline(always)]
fn ends<const N: usize>(bytes: &[u8]) -> Option<(&[u8; N], &[u8; N])> {
    bytes.first_chunk().zip(bytes.last_chunk())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_literal_of_any_length_is_compared_in_full() {
        let input: Vec<u8> = (0..70).collect();
        for length in 0..=input.len() {
            assert!(starts_with(&input, &input[..length]));
            for place in 0..length {
                let mut literal = input[..length].to_vec();
                assert!(!starts_with(&input[..place], &literal));
                literal[place] ^= 1;
                assert!(!starts_with(&input, &literal), "byte {place} of {length}");
            }
        }
    }
}
