//! Writes the table and the chart into the documentation.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::chart::{Bar, chart};
use super::comparison::{Comparison, table};
use crate::install::{NGINX_VERSION, REDIS_VERSION, THROTTLECRAB_VERSION};
use crate::page::{self, PAGE, hardware};

/// Relative to the page.
const CHART: &str = "images/peers.svg";

pub(super) fn publish(
    workspace: &Path,
    commit: &str,
    comparisons: &[Comparison],
    rounds: u32,
    seconds: u64,
) -> Result<()> {
    let section = format!(
        "\n![Tollgate's CPU per decision relative to each peer]({CHART})\n\n{}\n\
         Measured at commit `{commit}` with `--rounds {rounds} --seconds {seconds}` on {}.\n\
         The peers are Redis {REDIS_VERSION}, throttlecrab {THROTTLECRAB_VERSION} and nginx {NGINX_VERSION}.\n\n",
        table(comparisons),
        hardware()?,
    );
    let bar =
        |result: &Comparison| Bar { workload: result.row.title, peer: result.row.peer.title(), ratio: result.ratio() };
    let bars: Vec<Bar> = comparisons.iter().map(bar).collect();

    page::update(workspace, "cargo xtask bench", &section)?;
    Ok(fs::write(workspace.join(PAGE).with_file_name(CHART), chart(&bars))?)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::contender::Samples;
    use super::super::rows::ROWS;
    use super::*;
    use crate::traffic::sample::Sample;

    #[test]
    fn a_copy_of_the_real_page_gets_the_table_and_the_chart() -> Result<()> {
        let copy = tempfile::tempdir()?;
        let page = copy.path().join(PAGE);
        fs::create_dir_all(page.with_file_name("images"))?;
        fs::copy(xtask::prepare::workspace().join(PAGE), &page)?;

        let rounds = vec![Sample { decisions: 1, cpu: Duration::from_micros(777), ..Sample::default() }; 2];
        let samples = Samples { tollgate: rounds.clone(), peer: rounds, ..Samples::default() };
        publish(copy.path(), "c0ffee", &[Comparison::new(&ROWS[0], &samples)?], 5, 3)?;
        assert!(fs::read_to_string(&page)?.contains("777 (777–777)"));
        assert!(fs::read_to_string(&page)?.contains("at commit `c0ffee`"));
        assert!(fs::read_to_string(page.with_file_name(CHART))?.contains(ROWS[0].title));
        Ok(())
    }
}
