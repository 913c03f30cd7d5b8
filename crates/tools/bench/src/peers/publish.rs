//! Writes the tables and the chart into the documentation.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::chart::{Bar, chart};
use super::comparison::Comparison;
use super::contender::Contender;
use super::table::tables;
use crate::install::{NGINX_VERSION, REDIS_VERSION, THROTTLECRAB_VERSION};
use crate::page::{self, PAGE, hardware};

/// Relative to the page.
const CHART: &str = "images/peers.svg";

/// Publishes everything but the baseline. A failed row is marked in its table, and has no bar.
pub(super) fn publish(workspace: &Path, commit: &str, options: &str, mut comparisons: Vec<Comparison>) -> Result<()> {
    for comparison in &mut comparisons {
        comparison.summaries.remove(&Contender::Baseline);
    }
    let section = format!(
        "\nMeasured at commit `{commit}` with `{options}` on {}.\n\
         The peers are Redis {REDIS_VERSION}, throttlecrab {THROTTLECRAB_VERSION} and nginx {NGINX_VERSION}.\n\n{}\n\
         ### CPU per decision\n\n![Tollgate's CPU per decision relative to each peer]({CHART})\n\n",
        hardware()?,
        tables(&comparisons),
    );
    let bars: Vec<Bar> = comparisons.iter().filter_map(bar).collect();

    page::update(workspace, "cargo xtask bench", &section)?;
    Ok(fs::write(workspace.join(PAGE).with_file_name(CHART), chart(&bars))?)
}

fn bar(comparison: &Comparison) -> Option<Bar> {
    let (row, ratio) = (comparison.row, comparison.ratio(Contender::Peer)?);
    Some(Bar { group: row.group.caption(), workload: row.title, peer: row.peer.title(), ratio })
}

#[cfg(test)]
mod tests {
    use super::super::comparison::tests::{row, sample};
    use super::*;

    #[test]
    fn a_copy_of_the_real_page_gets_all_but_the_baseline() -> Result<()> {
        let copy = tempfile::tempdir()?;
        let page = copy.path().join(PAGE);
        fs::create_dir_all(page.with_file_name("images"))?;
        fs::copy(xtask::prepare::workspace().join(PAGE), &page)?;

        let samples = [(Contender::Tollgate, 777), (Contender::Peer, 777), (Contender::Baseline, 888)]
            .map(|(contender, micros)| (contender, vec![sample(micros, 0); 2]));
        let comparisons = vec![Comparison::new(row("paced-bucket"), &samples.into())?, Comparison::failed(row("llm"))];
        publish(copy.path(), "c0ffee", "--rounds 2", comparisons)?;

        let (text, svg) = (fs::read_to_string(&page)?, fs::read_to_string(page.with_file_name(CHART))?);
        assert!(text.contains("777 (777–777)") && text.contains("at commit `c0ffee`") && text.contains(" failed |"));
        assert!(!text.contains("888 (888–888)") && !text.contains("Baseline µs"));
        assert!(svg.contains(row("paced-bucket").title) && !svg.contains(row("llm").title));
        Ok(())
    }
}
