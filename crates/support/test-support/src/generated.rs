//! Keeps committed files that are generated from the code, such as the reference pages, up to date.
//!
//! `cargo xtask reference` runs the tests named `the_reference_is_current` with `UPDATE_REFERENCE` set. They then write
//! the files instead of comparing them.

use std::{env, fs};

use crate::repository;

/// Separates the handwritten introduction of a page from its generated part.
const MARKER: &str = "<!-- `cargo xtask reference` generates the rest of this page from the code. -->\n";

/// Asserts that a file of the repository has this content.
#[track_caller]
pub fn assert_file(path: &str, content: &str) {
    if read(path) != content {
        assert!(env::var_os("UPDATE_REFERENCE").is_some(), "{path} is out of date: run `cargo xtask reference`");
        fs::write(repository(path), content).expect("the file is writable");
    }
}

/// Asserts that the generated part of `docs/reference/<name>.md` consists of these Markdown blocks.
#[track_caller]
pub fn assert_page(name: &str, blocks: &[String]) {
    let path = format!("docs/reference/{name}.md");
    let page = read(&path);
    let (introduction, _) = page.split_once(MARKER).expect("the page has the marker");
    let blocks: Vec<_> = blocks.iter().map(|block| block.trim()).filter(|block| !block.is_empty()).collect();
    assert_file(&path, &format!("{introduction}{MARKER}\n{}\n", blocks.join("\n\n")));
}

/// Renders a Markdown table, or nothing if there are no rows.
#[must_use]
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let cell = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', r"\|");
    let rows: String = rows.into_iter().map(|row| format!("| {} |\n", row.map(cell).join(" | "))).collect();
    if rows.is_empty() { rows } else { format!("| {} |\n|{}\n{rows}", header.join(" | "), " --- |".repeat(N)) }
}

/// Renders names as a comma-separated list of code spans.
#[must_use]
pub fn code_list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    names.into_iter().map(|name| format!("`{}`", name.as_ref())).collect::<Vec<_>>().join(", ")
}

fn read(path: &str) -> String {
    fs::read_to_string(repository(path)).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}
