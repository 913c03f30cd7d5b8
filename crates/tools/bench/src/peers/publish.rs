//! Writes the table and the chart into the documentation.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::chart::{Bar, chart};
use super::comparison::{Comparison, table};
use crate::install::{NGINX_VERSION, REDIS_VERSION, THROTTLECRAB_VERSION};

const PAGE: &str = "docs/reference/benchmarks.md";
/// Relative to the page.
const CHART: &str = "images/peers.svg";

const BEGIN: &str = "<!-- BEGIN cargo xtask bench -->\n";
const END: &str = "<!-- END cargo xtask bench -->";

pub(super) fn publish(workspace: &Path, comparisons: &[Comparison], rounds: u32, seconds: u64) -> Result<()> {
    let section = format!(
        "\n![Tollgate's CPU per decision relative to each peer]({CHART})\n\n{}\n\
         Measured with `--rounds {rounds} --seconds {seconds}` on {}.\n\
         The peers are Redis {REDIS_VERSION}, throttlecrab {THROTTLECRAB_VERSION} and nginx {NGINX_VERSION}.\n\n",
        table(comparisons),
        hardware()?,
    );
    let bar =
        |result: &Comparison| Bar { workload: result.row.title, peer: result.row.peer.title(), ratio: result.ratio() };
    let bars: Vec<Bar> = comparisons.iter().map(bar).collect();

    let page = workspace.join(PAGE);
    let text = replace_section(&fs::read_to_string(&page)?, &section)?;
    fs::write(page.with_file_name(CHART), chart(&bars))?;
    fs::write(&page, text)?;
    println!("Updated {} and {CHART}.", page.display());
    Ok(())
}

fn replace_section(page: &str, section: &str) -> Result<String> {
    let (before, rest) = page.split_once(BEGIN).with_context(|| format!("{PAGE} lacks the marker {BEGIN}"))?;
    let (_, after) = rest.split_once(END).with_context(|| format!("{PAGE} lacks the marker {END}"))?;
    Ok([before, BEGIN, section, END, after].concat())
}

fn hardware() -> Result<String> {
    let processors = fs::read_to_string("/proc/cpuinfo")?;
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model);
    Ok(format!("{} cores ({model})", std::thread::available_parallelism()?))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::comparison::Sample;
    use super::super::rows::ROWS;
    use super::*;

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        assert_eq!(replace_section(&format!("a{BEGIN}old{END}z"), "new").unwrap(), format!("a{BEGIN}new{END}z"));
        assert!(replace_section(&format!("{END}{BEGIN}"), "new").is_err());
    }

    #[test]
    fn a_copy_of_the_real_page_gets_the_table_and_the_chart() -> Result<()> {
        let copy = tempfile::tempdir()?;
        let page = copy.path().join(PAGE);
        fs::create_dir_all(page.with_file_name("images"))?;
        fs::copy(xtask::prepare::workspace().join(PAGE), &page)?;

        let samples = [Sample { decisions: 1, denials: 0, cpu: Duration::from_micros(777), elapsed: Duration::ZERO }];
        publish(copy.path(), &[Comparison::new(&ROWS[0], &samples, &samples, &samples)?], 5, 3)?;
        assert!(fs::read_to_string(&page)?.contains("777 (777–777)"));
        assert!(fs::read_to_string(page.with_file_name(CHART))?.contains(ROWS[0].title));
        Ok(())
    }
}
