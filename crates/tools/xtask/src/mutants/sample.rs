//! Draws a sample from the mutants that cargo-mutants lists.

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use serde::Deserialize;

use crate::prepare::CargoTool;

const CARGO_MUTANTS: CargoTool = CargoTool { name: "cargo-mutants", version: "27.1.0" };

/// Matches the code that runs only under a planted bug.
const PLANTED: &str = r"planted\.rs|Settler::settle_each";

/// A change to one function. Ranges are in bytes of the file.
pub(super) struct Mutant {
    pub(super) name: String,
    pub(super) package: String,
    pub(super) file: PathBuf,
    /// The function's body, with its braces.
    pub(super) body: Range<usize>,
    pub(super) replaced: Range<usize>,
    pub(super) replacement: String,
}

#[derive(Deserialize)]
struct Listed {
    name: String,
    package: String,
    file: PathBuf,
    function: Option<Function>,
    span: Span,
    replacement: String,
    genre: String,
}

#[derive(Deserialize)]
struct Function {
    return_type: String,
    span: Span,
}

#[derive(Deserialize)]
struct Span {
    start: Position,
    end: Position,
}

/// Both numbers start at 1. Columns count characters.
#[derive(Deserialize)]
struct Position {
    line: usize,
    column: usize,
}

/// Returns up to `size` mutants of a package, from `files` unless that is empty. A larger sample of the same seed starts
/// with the smaller one.
pub(super) fn draw(workspace: &Path, package: &str, files: &[String], size: usize, seed: u64) -> Result<Vec<Mutant>> {
    let mut list = Command::new(CARGO_MUTANTS.installed()?);
    list.args(["mutants", "--list", "--json", "--package", package, "--exclude-re", PLANTED]);
    list.args(files.iter().flat_map(|glob| ["--file", glob]));
    let output = list.current_dir(workspace).stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "failed to list the mutants of {package}");
    let listed: Vec<Listed> = serde_json::from_slice(&output.stdout)?;

    let (total, mut mutants) = (listed.len(), Vec::new());
    for listed in listed {
        let source = fs::read_to_string(workspace.join(&listed.file))?;
        mutants.extend(listed.eligible(&source));
    }
    ensure!(!mutants.is_empty(), "{package} has no mutants; check its name and `--file`");
    println!("{package}: {} of {total} mutants are eligible", mutants.len());

    mutants.sort_by_cached_key(|mutant| BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, &mutant.name)));
    mutants.truncate(size);
    Ok(mutants)
}

impl Listed {
    /// Returns `None` for the condition of a planted bug, and where no run-time switch fits: in constants, and in
    /// functions whose body determines their return type.
    fn eligible(self, source: &str) -> Option<Mutant> {
        let Self { name, package, file, function, span, replacement, genre } = self;
        let function = function.filter(|function| !function.return_type.contains("impl"))?.span.bytes(source);
        let body = function.start + body_offset(&source[function.clone()])?..function.end;
        let replaced = span.bytes(source);

        let is_constant = source[function.start..body.start].contains("const fn") || replaced.start < body.start;
        let is_planted = genre != "FnValue" && source.lines().nth(span.start.line - 1)?.contains("Planted::");
        (!is_constant && !is_planted).then_some(Mutant { name, package, file, body, replaced, replacement })
    }
}

impl Span {
    fn bytes(&self, source: &str) -> Range<usize> {
        let offset = |Position { line, column }: &Position| {
            let start: usize = source.split_inclusive('\n').take(line - 1).map(str::len).sum();
            start + source[start..].chars().take(column - 1).map(char::len_utf8).sum::<usize>()
        };
        offset(&self.start)..offset(&self.end)
    }
}

/// Finds the first brace that is not in a comment, an attribute or the parameters.
fn body_offset(function: &str) -> Option<usize> {
    let (mut depth, mut is_comment) = (0, false);
    for (offset, character) in function.char_indices() {
        match character {
            '\n' => is_comment = false,
            _ if is_comment => {}
            '/' => is_comment = function[offset..].starts_with("//"),
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            '{' if depth == 0 => return Some(offset),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_body_follows_comments_attributes_and_patterns() {
        let function = "/// Takes ({a}.\n#[doc = \"{\"]\nfn f(A { a }: A) -> [u8; 1] { [a] }";
        assert_eq!(body_offset(function).map(|offset| &function[offset..]), Some("{ [a] }"));
    }

    #[test]
    fn columns_count_characters() {
        let span = Span { start: Position { line: 2, column: 3 }, end: Position { line: 2, column: 5 } };
        let source = "é\né == b";
        assert_eq!(&source[span.bytes(source)], "==");
    }
}
