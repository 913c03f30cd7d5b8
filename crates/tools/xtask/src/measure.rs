//! `measure code`: figures of the sources, for people.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use tollgate_measure::{CrateFigures, LONG_FUNCTION};
use tollgate_table::{Column, Style};

/// A file of more lines is named in the output.
const LONG_FILE: usize = 400;

#[derive(Args)]
pub(crate) struct CodeArgs {
    /// A folder of crates, or one crate. Other projects can be measured for comparison
    #[arg(default_value = "crates")]
    folder: PathBuf,
    /// Also print the long functions that have no comment
    #[arg(long)]
    functions: bool,
}

/// Prints a table of the crates, then the rings and the files that are too long.
pub(crate) fn code(args: &CodeArgs) -> Result<()> {
    let crates = roots(&args.folder)?.into_iter().map(|(name, root)| Ok((name, CrateFigures::read(&root)?)));
    let crates: Vec<(String, CrateFigures)> = crates.collect::<Result<_>>()?;

    let columns = [
        Column::Name("crate"),
        Column::Number("lines of code"),
        Column::Number("functions"),
        Column::Number("assertions a function"),
        Column::Number("long functions with a comment"),
        Column::Number("blank lines in them"),
        Column::Number("largest ring"),
        Column::Number("paraphrases per 10,000 words"),
        Column::Number("field terms per 10,000 words"),
    ];
    let rows = crates.iter().map(|(name, figures)| row(name, figures));
    println!("{}", tollgate_table::render(columns, rows, Style::Markdown));

    for (name, figures) in &crates {
        for ring in &figures.rings {
            println!("{name}: ring of {} modules: {}", ring.len(), ring.join(", "));
        }

        for file in figures.files.iter().filter(|file| file.lines > LONG_FILE) {
            println!("{}: {} lines", file.path.display(), file.lines);
        }

        for function in figures.long_functions().filter(|function| args.functions && !function.has_comment) {
            println!("{}: {} has {} lines and no comment", function.place, function.name, function.lines);
        }
    }

    println!("Long functions have {LONG_FUNCTION} lines or more.");
    Ok(())
}

fn row(name: &str, figures: &CrateFigures) -> [String; 9] {
    let long: Vec<_> = figures.long_functions().collect();
    let commented = long.iter().filter(|function| function.has_comment).count();
    let blank: usize = long.iter().map(|function| function.blank_lines).sum();
    let lines: usize = long.iter().map(|function| function.lines).sum();
    let percent = |part: usize, of: usize| format!("{:.1} %", 100.0 * part as f64 / of.max(1) as f64);
    let comments = figures.comments;
    [
        name.to_owned(),
        figures.code_lines().to_string(),
        figures.functions.len().to_string(),
        format!("{:.3}", figures.assertions as f64 / figures.functions.len().max(1) as f64),
        percent(commented, long.len()),
        percent(blank, lines),
        figures.rings.first().map_or(1, Vec::len).to_string(),
        format!("{:.1}", comments.per_10_000_words(comments.paraphrases)),
        format!("{:.1}", comments.per_10_000_words(comments.field_terms)),
    ]
}

/// Names and root modules of the crates in a folder, or of the folder itself if that is a crate.
fn roots(folder: &Path) -> Result<Vec<(String, PathBuf)>> {
    let root = |folder: &Path| {
        ["src/lib.rs", "src/main.rs"].map(|root| folder.join(root)).into_iter().find(|root| root.exists())
    };
    let name = |folder: &Path| folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
    if let Some(root) = root(folder) {
        return Ok(vec![(name(folder), root)]);
    }
    let entries = fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))?;
    let mut folders: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    folders.sort();
    Ok(folders.iter().filter_map(|folder| Some((name(folder), root(folder)?))).collect())
}
