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

    /// Extends the range of a value in `request` to all bytes that [`Input::label_value`] consumes for it.
    fn encoded(request: &[u8], value: Range<usize>) -> Range<usize>;
}

/// A valid request, with gaps for its label values.
pub(super) struct Template<'a> {
    /// The request's labels. Those with a value in `escaped` have an empty one here.
    labels: SmallVec<[(&'a str, &'a str); 4]>,
    /// Values that are not borrowed, with the indexes of their labels.
    escaped: Vec<(String, usize)>,
    /// The bytes before each gap, and the index of its label.
    gaps: SmallVec<[(&'a [u8], usize); 4]>,
    tail: &'a [u8],
    misses: u8,
}

impl<'a> Template<'a> {
    /// Makes a gap for each value that is borrowed from `request`. Escaped and bound values stay fixed.
    /// Returns `None` if a label's name is not borrowed.
    pub(super) fn new<I: Input<'a>>(request: &'a [u8], labels: &[Label<'a>]) -> Option<Self> {
        let (mut borrowed, mut escaped) = (SmallVec::new(), Vec::new());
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

        let (mut gaps, mut end) = (SmallVec::new(), 0);
        for (range, index) in values {
            gaps.push((&request[end..range.start], index));
            end = range.end;
        }
        Some(Self { labels: borrowed, escaped, gaps, tail: &request[end..], misses: 0 })
    }

    pub(super) fn is_useful(&self) -> bool {
        self.misses < MAX_MISSES
    }

    /// Reads a request and appends its labels to `all`. On a mismatch, changes neither argument and returns `false`.
    #[inline]
    pub(super) fn read(&mut self, input: &mut impl Input<'a>, all: &mut Labels<'a>) -> bool {
        let (start, first) = (*input, all.len());
        all.extend(self.labels.iter().map(|&(name, value)| (name.into(), value.into())));
        let labels = &mut all[first..];
        self.escaped.iter().for_each(|(value, index)| labels[*index].1 = value.clone().into());

        let filled = self.gaps.iter().try_for_each(|(before, index)| {
            input.literal(before)?;
            let value = input.label_value()?;
            validate_label_value(&value).ok()?;
            labels[*index].1 = value;
            Some(())
        });
        let matches = filled.is_some() && (self.tail.is_empty() || input.literal(self.tail).is_some());
        if !matches {
            (*input, self.misses) = (start, self.misses + 1);
            all.truncate(first);
        }
        matches
    }
}
