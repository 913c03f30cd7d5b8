//! Checks that the simulation detects each planted bug. If it misses one, it would miss similar real bugs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};
use indicatif::ProgressBar;

use super::canary;
use super::outcome::Outcome;
use super::pool::{self, Queue};
use super::program::Program;
use super::progress;
use super::run::Run;
use tollgate_table::{Column, Style};

/// For each planted bug, a seed that found it before.
const KNOWN: &str = include_str!("../../../../../simulations/planted-seeds.txt");

/// Searches seeds 1 to `within` for the named bug, or for all bugs. A search for all bugs tries each bug's recorded
/// seed first.
///
/// # Errors
/// A bug was not detected.
pub(super) fn hunt(program: &Program, name: Option<&str>, within: u64) -> Result<()> {
    let names = program.planted()?;
    let known = if name.is_none() { known_seeds(KNOWN)? } else { BTreeMap::new() };
    let names = match name {
        None => names,
        Some(name) => {
            let is_known = names.iter().any(|known| known == name);
            ensure!(is_known, "unknown planted bug {name}; expected one of {}", names.join(", "));
            vec![name.to_owned()]
        }
    };
    find_all(program, names, within, &known)
}

/// Searches for one bug of each invariant, which shows that every oracle can fail.
///
/// # Errors
/// A bug was not detected.
pub(super) fn hunt_sample(program: &Program, within: u64) -> Result<()> {
    find_all(program, first_of_each_invariant(KNOWN), within, &known_seeds(KNOWN)?)
}

fn find_all(program: &Program, names: Vec<String>, within: u64, known: &BTreeMap<String, u64>) -> Result<()> {
    ensure!(!names.is_empty(), "no bugs are planted");
    let hunts = Hunts::run(program, names, within, known)?;
    print!("{}", hunts.table());

    // A planted bug that no seed finds means that the simulation would miss a real one of its kind.
    let missed = hunts.missed();
    ensure!(missed.is_empty(), "the simulation missed these planted bugs: {}", missed.join(", "));
    Ok(())
}

/// Parses the seeds by bug name. Each line begins with a name and a seed, unless it is blank or a `#` comment.
fn known_seeds(file: &str) -> Result<BTreeMap<String, u64>> {
    let entry = |line: &str| {
        let mut words = line.split_whitespace();
        Some((words.next()?.to_owned(), words.next()?.parse().ok()?))
    };
    entries(file)
        .map(|line| entry(line).with_context(|| format!("planted-seeds.txt: expected NAME SEED: {line}")))
        .collect()
}

/// Returns the bugs that are the first in the file to violate one of their invariants. Semicolons separate invariants.
fn first_of_each_invariant(file: &str) -> Vec<String> {
    let mut covered = BTreeSet::new();
    let name_if_first = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let before = covered.len();
        covered.extend(words.get(2..)?.join(" ").split("; ").map(str::to_owned));
        (covered.len() > before).then(|| words[0].to_owned())
    };
    entries(file).filter_map(name_if_first).collect()
}

fn entries(file: &str) -> impl Iterator<Item = &str> {
    file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// All hunts.
struct Hunts {
    hunts: Vec<Hunt>,
    bar: ProgressBar,
}

/// The hunt for one planted bug.
struct Hunt {
    /// By which name the bug is planted.
    name: String,
    /// Seed by which it was found before, to be tried first.
    known: Option<u64>,
    /// The next seed to try.
    next: u64,
    /// The last one.
    last: u64,
    /// Number of seeds that are being tried now.
    under_way: usize,
    /// The smallest seed that showed the bug so far.
    found: Option<Find>,
}

/// Seed that found a planted bug.
struct Find {
    seed: u64,
    /// The promises that it broke, or in which way else the run failed.
    by: BTreeSet<String>,
}

impl Hunts {
    fn run(program: &Program, names: Vec<String>, within: u64, known: &BTreeMap<String, u64>) -> Result<Self> {
        let bar = progress::bar(Some(names.len() as u64), "planted bugs");
        let hunts = names.into_iter().map(|name| Hunt::new(known.get(&name).copied(), name, within)).collect();
        let mut hunts = Self { hunts, bar };
        let clean = Mutex::default();
        pool::work_off(&mut hunts, |(_, run)| try_one(program, run, &clean))?;
        hunts.bar.finish_and_clear();
        Ok(hunts)
    }

    fn table(&self) -> String {
        use Column::{Name, Number};
        let columns = [Name("planted bug"), Number("found at seed"), Name("by")];
        tollgate_table::render(columns, self.hunts.iter().map(Hunt::row), Style::Plain)
    }

    fn missed(&self) -> Vec<&str> {
        self.hunts.iter().filter(|hunt| hunt.found.is_none()).map(|hunt| hunt.name.as_str()).collect()
    }
}

/// Runs a seed with a planted bug. It is an error if the seed also fails without the bug.
///
/// Many bugs share a seed, so `clean` caches the seeds that pass without a bug.
fn try_one(program: &Program, run: &Run, clean: &Mutex<BTreeSet<u64>>) -> Result<Outcome> {
    let clean = || clean.lock().expect("no thread panics under the lock");
    let outcome = program.run(run)?;
    let seed = run.seed;
    if outcome.has_failed() && !clean().contains(&seed) {
        let fails_anyway = program.run(&Run::of(seed))?.has_failed();
        ensure!(!fails_anyway, "seed {seed} also fails without a planted bug: cargo xtask sim --seed {seed}");
        clean().insert(seed);
    }
    Ok(outcome)
}

impl Queue for Hunts {
    type Job = (usize, Run);
    type Done = Outcome;

    /// Picks the search with the fewest seeds in flight, because runs after the detecting seed are wasted.
    fn next(&mut self) -> Option<(usize, Run)> {
        let open = self.hunts.iter_mut().enumerate().filter(|(_, hunt)| !hunt.is_over());
        let (index, hunt) = open.min_by_key(|(_, hunt)| hunt.under_way)?;
        Some((index, hunt.next()))
    }

    fn done(&mut self, (index, run): (usize, Run), outcome: Outcome) {
        self.hunts[index].tried(run.seed, &outcome);
        self.bar.set_position(self.hunts.iter().filter(|hunt| hunt.is_over()).count() as u64);
    }
}

impl Hunt {
    fn new(known: Option<u64>, name: String, within: u64) -> Self {
        let last = if name == canary::NAME { canary::SEED } else { within };
        Self { name, known, next: 1, last, under_way: 0, found: None }
    }

    /// True if no further seed is to be tried.
    fn is_over(&self) -> bool {
        self.found.is_some() || (self.known.is_none() && self.next > self.last)
    }

    fn next(&mut self) -> Run {
        let seed = self.known.take().unwrap_or_else(|| {
            self.next += 1;
            self.next - 1
        });
        self.under_way += 1;
        Run::with_planted(seed, &self.name)
    }

    /// A run ended. Seeds begin in their order and all that began end, so the smallest of those that fail is found, however long each takes.
    fn tried(&mut self, seed: u64, outcome: &Outcome) {
        self.under_way -= 1;
        let is_first = self.found.as_ref().is_none_or(|found| seed < found.seed);
        if outcome.has_failed() && is_first {
            self.found = Some(Find { seed, by: outcome.failures().into_iter().map(str::to_owned).collect() });
        }
    }

    fn row(&self) -> [String; 3] {
        let name = self.name.clone();
        match &self.found {
            Some(Find { seed, by }) => {
                let by: Vec<&str> = by.iter().map(String::as_str).collect();
                [name, seed.to_string(), by.join(", ")]
            }
            None => [name, format!("none of {}", self.last), String::new()],
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::sim::fake::Fake;

    /// One bug for each way to be found, or not.
    const BUGS: &str = "
        [ $list ] && { printf '%s\\n' canary at-once seventh slow-to-show crash elusive; exit 0; }
        case $planted$seed in
            canary200) violated 'canary: it sings';;
            at-once*) violated 'admission: 3 too many';;
            seventh7 | seventh9) violated 'promises: forgotten';;
            slow-to-show3) sleep 0.5; violated 'registers: stale';;
            slow-to-show*) [ $seed -gt 3 ] && violated 'registers: another';;
            crash2) exit 101;;
        esac
        clean";

    /// A seed that finds its bug, one that does not any more, a comment and a blank line.
    const TABLE: &str = "# Found 2 bugs\n\nknown  9  promises\nseventh 4\n";

    fn hunted(names: &[&str], within: u64) -> Hunts {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let known = known_seeds(TABLE).expect("the seeds parse");
        Hunts::run(&Fake::new(BUGS).program, names, within, &known).expect("all can be run")
    }

    #[test]
    fn the_smallest_seed_that_shows_a_bug_is_found_whichever_ends_first() {
        let hunts = hunted(&["canary", "at-once", "seventh", "slow-to-show", "crash", "elusive"], 20);
        let rows: Vec<[String; 3]> = hunts.hunts.iter().map(Hunt::row).collect();
        let expected = [
            ["canary", "200", "canary"],
            ["at-once", "1", "admission"],
            ["seventh", "7", "promises"],
            ["slow-to-show", "3", "registers"],
            ["crash", "2", "a crash"],
            ["elusive", "none of 20", ""],
        ];
        assert_eq!(rows, expected.map(|row| row.map(str::to_owned)));
        assert_eq!(hunts.missed(), ["elusive"]);
        assert!(hunts.hunts.iter().all(|hunt| hunt.under_way == 0), "a run has not ended");
    }

    #[test]
    fn a_seed_gives_way_to_a_smaller_one_that_ends_later() {
        let timed_out = Outcome::TimedOut { limit: Duration::from_secs(120), stderr: String::new() };
        for order in [[1, 2, 3], [3, 2, 1], [2, 3, 1], [3, 1, 2]] {
            let mut hunt = Hunt::new(None, "bug".to_owned(), 3);
            order.iter().for_each(|_| drop(hunt.next()));
            order.iter().for_each(|seed| hunt.tried(*seed, &timed_out));
            assert_eq!(hunt.row(), ["bug", "1", "a timeout"].map(str::to_owned), "ended in the order {order:?}");
        }
    }

    #[test]
    fn the_seed_that_found_a_bug_before_is_tried_first() {
        let known = known_seeds(TABLE).expect("the seeds parse");
        assert_eq!(known, BTreeMap::from([("known".to_owned(), 9), ("seventh".to_owned(), 4)]));
        let mut hunt = Hunt::new(Some(9), "known".to_owned(), 2);
        let seeds: Vec<u64> = std::iter::from_fn(|| (!hunt.is_over()).then(|| hunt.next().seed)).collect();
        assert_eq!(seeds, [9, 1, 2]);
        assert!(known_seeds(KNOWN).expect("the file parses").len() > 20, "the file of seeds is read");
    }

    #[test]
    fn the_sample_has_one_bug_for_each_invariant() {
        let file = "# Bugs\na 1 no excess\nb 2 no excess\nc 3 no excess; in order\nd 4 in order\ne 5 one leader\n";
        assert_eq!(first_of_each_invariant(file), ["a", "c", "e"]);
    }

    #[test]
    fn a_line_without_a_seed_is_an_error() {
        for line in ["known", "known nine", "known -9"] {
            let error = known_seeds(line).expect_err("the line is malformed");
            assert_eq!(error.to_string(), format!("planted-seeds.txt: expected NAME SEED: {line}"));
        }
    }

    #[test]
    fn a_bug_that_shows_too_late_is_missed() {
        assert_eq!(hunted(&["seventh"], 6).missed(), ["seventh"]);
        assert_eq!(hunted(&["seventh"], 7).missed(), Vec::<&str>::new());
    }

    #[test]
    fn one_hunt_alone_has_all_cores_and_several_share_them() {
        let hunts = |names: [&str; 2]| names.map(|name| Hunt::new(None, name.to_owned(), 2)).into();
        let mut hunts = Hunts { hunts: hunts(["one", "other"]), bar: ProgressBar::hidden() };
        let given_out: Vec<_> = std::iter::from_fn(|| hunts.next().map(|(index, run)| (index, run.seed))).collect();
        assert_eq!(given_out, [(0, 1), (1, 1), (0, 2), (1, 2)]);
    }

    #[test]
    fn a_hunt_fails_if_a_bug_is_missed_or_unknown_or_there_is_none() {
        let cases = [
            (BUGS, Some("seventh"), Ok(())),
            (BUGS, Some("elusive"), Err("the simulation missed these planted bugs: elusive")),
            (BUGS, None, Err("the simulation missed these planted bugs: elusive")),
            (BUGS, Some("unheard-of"), Err("unknown planted bug unheard-of; expected one of canary, at-once, seventh")),
            (
                "[ $list ] && { echo any; exit 0; }; [ $seed = 1 ] && violated 'admission: 3 too many'; clean",
                None,
                Err("seed 1 also fails without a planted bug"),
            ),
            ("[ $list ] && exit 0", None, Err("no bugs are planted")),
            ("exit 2", None, Err("failed to list the planted bugs")),
        ];
        for (script, name, expected) in cases {
            let outcome = hunt(&Fake::new(script).program, name, 10).map_err(|error| error.to_string());
            match (&outcome, expected) {
                (Ok(()), Ok(())) => {}
                (Err(error), Err(start)) if error.starts_with(start) => {}
                _ => panic!("{outcome:?} of {name:?}"),
            }
        }
    }
}
