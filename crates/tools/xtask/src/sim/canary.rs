//! Checks that failures are reported at all, using a planted bug (the canary) that triggers on every hundredth seed.

use anyhow::{Result, ensure};

use super::outcome::Outcome;
use super::program::Program;
use super::run::Run;

/// The canary's name for `--planted`.
pub(super) const NAME: &str = "canary";

/// A multiple of 100 whose story shows the canary.
pub(super) const SEED: u64 = 200;

/// Runs one seed that triggers the canary and one that does not.
///
/// # Errors
/// Either run has an unexpected outcome.
pub(super) fn check(program: &Program) -> Result<()> {
    let shows = program.run(&Run::with_planted(SEED, NAME))?;
    let is_reported = matches!(shows, Outcome::Violated(_));
    ensure!(is_reported, "canary check failed: expected a violation at seed {SEED}, got: {shows}");
    let hides = program.run(&Run::with_planted(SEED + 1, NAME))?;
    let is_clean = !hides.has_failed();
    ensure!(is_clean, "canary check failed: expected a clean run at seed {}, got: {hides}", SEED + 1);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::fake::Fake;

    #[test]
    fn a_pipeline_is_sound_only_if_the_canary_shows_where_it_must_and_nowhere_else() {
        let cases = [
            ("[ $planted$seed = canary200 ] && violated 'canary: it sings'; clean", Ok(())),
            ("clean", Err("canary check failed: expected a violation at seed 200, got: clean")),
            ("exit 2", Err("canary check failed: expected a violation at seed 200, got: a crash")),
            ("violated 'a: b'", Err("canary check failed: expected a clean run at seed 201, got: a: b")),
        ];
        for (script, expected) in cases {
            let checked = check(&Fake::new(script).program).map_err(|error| error.to_string());
            match (&checked, expected) {
                (Ok(()), Ok(())) => {}
                (Err(error), Err(start)) if error.starts_with(start) => {}
                _ => panic!("{checked:?} of {script}"),
            }
        }
    }
}
