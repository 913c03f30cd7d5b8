//! Finds the limit that continues a removed one under another name, and so takes over its usage.

use std::collections::BTreeMap;

use tollgate_limiter::{Limit, LimitName, Pattern, Selector};

use crate::file_review::Section;

/// Among more candidates, a resemblance means nothing. The bound also keeps the search linear.
const MAX_CANDIDATES: usize = 16;

/// What two limits must have in common, besides their labels and unit.
#[derive(Clone, Copy, PartialEq)]
enum Evidence {
    ConditionsAndRate,
    ConditionsAndPeriod,
    Conditions,
    /// Their conditions must still overlap. Otherwise one limit only resembles the other.
    Rate,
}

/// Pairs the limits that are `gone` with `new` ones, by the strongest evidence first and then in the order given.
pub fn renames(mut gone: Vec<&Limit>, new: &[&Limit]) -> Vec<(LimitName, LimitName)> {
    let (mut new, mut pairs) = (Vec::from_iter(new.iter().copied().map(Some)), Vec::new());
    for evidence in [Evidence::ConditionsAndRate, Evidence::ConditionsAndPeriod, Evidence::Conditions, Evidence::Rate] {
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (place, limit) in new.iter().enumerate().filter(|_| !gone.is_empty()) {
            limit.iter().for_each(|limit| groups.entry(evidence.of(limit)).or_default().push(place));
        }
        gone.retain(|old| {
            let group = groups.get(&evidence.of(old)).filter(|group| group.len() <= MAX_CANDIDATES);
            let fits = |new: &mut &Limit| evidence != Evidence::Rate || overlap(old, new);
            let successor = group.into_iter().flatten().find_map(|place| new[*place].take_if(fits));
            pairs.extend(successor.map(|successor| (old.name.clone(), successor.name.clone())));
            successor.is_none()
        });
    }
    pairs
}

impl Evidence {
    /// Returns a value that is equal for limits with this much in common.
    fn of(self, limit: &Limit) -> impl Ord {
        // A tier matches its own name.
        let is_tier = Section::of(limit, &[]) == Section::Tiers;
        let selectors = limit.selectors.iter().filter(|_| !is_tier);
        let patterns = selectors.map(|it| (&it.label, Vec::from_iter(it.any_of.iter().map(Pattern::as_str))));
        let conditions = (self != Self::Rate).then(|| (is_tier, &limit.prefix, Vec::from_iter(patterns)));

        // The algorithm is no evidence, because it can change by a new default alone.
        let algorithm = limit.algorithm;
        let (units, period_ns) =
            algorithm.pace().map_or((algorithm.capacity(), algorithm.window_ns()), |pace| (pace.rate(), pace.per_ns()));
        let units = matches!(self, Self::ConditionsAndRate | Self::Rate).then_some(units);
        (&limit.by, &limit.unit, conditions, units, (self != Self::Conditions).then_some(period_ns))
    }
}

/// Returns whether a request may match both limits.
fn overlap(old: &Limit, new: &Limit) -> bool {
    let takes_any = |one: &Selector, other: &Selector| other.any_of.iter().any(|pattern| one.takes(pattern.as_str()));
    let excludes = |one: &Selector, other: &Selector| {
        one.label == other.label && one != other && !takes_any(one, other) && !takes_any(other, one)
    };
    old.prefix.as_ref().zip(new.prefix.as_ref()).is_none_or(|(old, new)| old == new)
        && !old.selectors.iter().any(|one| new.selectors.iter().any(|other| excludes(one, other)))
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Algorithm, Quota};

    use super::*;

    /// Reads words such as `a:search:5:60`: the name, the endpoints, the units and the seconds.
    fn limits(text: &str) -> Vec<Limit> {
        let limit = |word: &str| {
            let [name, endpoints, units, seconds] = Vec::from_iter(word.split(':'))[..] else { panic!("{word}") };
            let quota = Quota::new(units.parse().expect(word), seconds.parse().expect(word)).expect(word);
            let any_of = endpoints.split('+').map(Pattern::new).collect();
            let selectors = vec![Selector { label: "endpoint".to_owned(), any_of }];
            Limit { selectors, ..Limit::new(LimitName::new(name).expect(word), Algorithm::SlidingWindow(quota)) }
        };
        text.split(' ').map(limit).collect()
    }

    #[test]
    fn a_removed_limit_continues_as_the_new_one_that_is_most_like_it() {
        for (gone, new, expected) in [
            ("a:search:5:60", "x:search:5:60", "ax"),
            ("a:search:5:60", "x:search:9:99", "ax"),
            ("a:search:5:60", "x:search+find:5:60", "ax"),
            ("a:search:5:60", "x:export:5:60 y:s*:5:60", "ay"),
            ("a:search:5:60", "x:export:5:60", ""),
            ("a:search:5:60", "x:s*:9:60", ""),
            ("a:e:1000:86400 b:e:10:60", "x:e:20:60 y:e:2000:86400", "ay bx"),
            ("a:e:5:60 b:e:9:60", "x:e:9:60", "bx"),
        ] {
            let (gone, new) = (limits(gone), limits(new));
            let pairs = renames(gone.iter().collect(), &Vec::from_iter(&new));
            assert_eq!(Vec::from_iter(pairs.iter().map(|(old, new)| format!("{old}{new}"))).join(" "), expected);
        }
    }
}
