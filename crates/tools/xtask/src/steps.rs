//! The steps of a task, each with its duration and outcome.
#![expect(clippy::disallowed_types, reason = "steps take real time")]

use std::fmt::Write;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// The highest nice value.
const LOWEST_PRIORITY: i32 = 19;

/// The steps that have ended, in order.
#[derive(Default)]
pub struct Steps {
    ended: Vec<Step>,
    /// The time in which two steps ran at once.
    overlap: Duration,
    /// Text for the end of the summary.
    notes: String,
}

struct Step {
    name: &'static str,
    duration: Duration,
    has_passed: bool,
}

impl Steps {
    /// Runs a task, and prints the summary of its steps even if it fails.
    ///
    /// # Errors
    /// The task or one of its steps failed.
    pub fn report(task: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let mut steps = Self::default();
        let outcome = task(&mut steps);
        print!("\n{}", steps.summary());
        outcome?;

        let failed: Vec<_> = steps.ended.iter().filter(|step| !step.has_passed).map(|step| step.name).collect();
        ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
        Ok(())
    }

    /// Runs a step that later steps depend on, and returns its result.
    pub(crate) fn must<T>(&mut self, name: &'static str, step: impl FnOnce() -> Result<T>) -> Result<T> {
        println!("== {name}");
        let started = Instant::now();
        let outcome = step();
        let step = Step { name, duration: started.elapsed(), has_passed: outcome.is_ok() };
        println!("== {name}: {}", minutes(step.duration));
        self.ended.push(step);
        outcome
    }

    /// Runs an independent step. A failure fails the task at its end, so that it hides no later failure.
    pub(crate) fn check(&mut self, name: &'static str, step: impl FnOnce() -> Result<()>) {
        if let Err(error) = self.must(name, step) {
            eprintln!("error: {error:#}");
            self.note(&format!("{name}: {error:#}\n"));
        }
    }

    /// Runs steps that mostly wait beside steps that compute. The latter get only the CPU that the former leave.
    pub(crate) fn overlap(&mut self, waiting: impl FnOnce(&mut Self), computing: impl FnOnce(&mut Self) + Send) {
        let (mut first, mut second) = (Self::default(), Self::default());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // On Linux, this applies to the thread and to the processes that it starts.
                rustix::process::nice(LOWEST_PRIORITY).expect("lowering a priority needs no privilege");
                computing(&mut second);
            });
            waiting(&mut first);
        });

        self.overlap += first.total().min(second.total());
        for steps in [first, second] {
            self.ended.extend(steps.ended);
            self.notes += &steps.notes;
        }
    }

    /// Appends text to the summary.
    pub(crate) fn note(&mut self, text: &str) {
        self.notes += text;
    }

    fn summary(&self) -> String {
        let mut text = String::new();
        for Step { name, duration, has_passed } in &self.ended {
            let outcome = if *has_passed { "ok" } else { "FAILED" };
            writeln!(text, "{:>6}  {outcome:<6}  {name}", minutes(*duration)).expect("writing to a string succeeds");
        }
        format!("{text}{:>6}  total\n{}", minutes(self.total()), self.notes)
    }

    fn total(&self) -> Duration {
        self.ended.iter().map(|step| step.duration).sum::<Duration>() - self.overlap
    }
}

fn minutes(duration: Duration) -> String {
    format!("{}:{:02}", duration.as_secs() / 60, duration.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn a_failed_check_lets_later_steps_run_and_fails_the_task() {
        let mut has_run = false;
        let outcome = Steps::report(|steps| {
            steps.check("first", || bail!("broken"));
            steps.check("second", || {
                has_run = true;
                Ok(())
            });
            Ok(())
        });
        assert!(has_run);
        assert_eq!(outcome.expect_err("a step failed").to_string(), "failed: first");
    }

    #[test]
    fn a_failure_on_either_side_of_an_overlap_fails_the_task() {
        let outcome = Steps::report(|steps| {
            steps.overlap(
                |steps| steps.check("waiting", || bail!("broken")),
                |steps| steps.check("computing", || bail!("broken")),
            );
            Ok(())
        });
        assert_eq!(outcome.expect_err("both steps failed").to_string(), "failed: waiting, computing");
    }

    #[test]
    fn the_summary_has_the_time_and_outcome_of_each_step() {
        let step = |name, seconds, has_passed| Step { name, duration: Duration::from_secs(seconds), has_passed };
        let mut steps = Steps { ended: vec![step("build", 605, true), step("tests", 59, false)], ..Steps::default() };
        steps.note("0 skipped\n");
        assert_eq!(steps.summary(), " 10:05  ok      build\n  0:59  FAILED  tests\n 11:04  total\n0 skipped\n");
    }
}
