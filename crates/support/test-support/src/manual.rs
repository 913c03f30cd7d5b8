//! The pages of the manual and their code blocks, for the tests that check the examples.

use std::fs;

use crate::repository;

/// A fenced code block.
pub struct CodeBlock {
    /// The text after the opening fence, such as `sh`.
    pub language: String,
    /// The lines between the fences.
    pub code: String,
}

/// Returns the README and the pages that have examples for users, as paths in the repository.
#[must_use]
pub fn pages() -> Vec<String> {
    let mut pages = vec!["README.md".to_owned()];
    for folder in ["docs", "docs/guides", "docs/operations", "docs/reference"] {
        let entries = fs::read_dir(repository(folder)).expect("the folder exists");
        let paths = entries.map(|entry| format!("{folder}/{}", entry.expect("an entry").file_name().display()));
        pages.extend(paths.filter(|path| path.ends_with(".md")));
    }
    pages
}

/// Returns the code blocks of a page, in order.
#[must_use]
pub fn code_blocks(page: &str) -> Vec<CodeBlock> {
    let text = fs::read_to_string(repository(page)).expect("the page exists");
    let blocks = text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    blocks.map(|(language, code)| CodeBlock { language: language.to_owned(), code: code.to_owned() }).collect()
}
