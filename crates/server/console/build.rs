//! Generates the table that embeds the folder `assets`, sorted by path.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

const FOLDER: &str = "assets";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={FOLDER}");
    let mut paths = Vec::new();
    collect("", &mut paths)?;
    paths.sort();

    let mut entries = String::new();
    for path in &paths {
        let source = fs::read_to_string(Path::new(FOLDER).join(path))
            .map_err(|error| io::Error::other(format!("{path} must be a text file: {error}")))?;
        let is_own_code = (path.ends_with(".js") || path.ends_with(".css")) && !path.starts_with("vendor/");
        let text = if is_own_code { compact(&source).unwrap_or(source) } else { source };
        entries += &format!("Asset::new({path:?}, {text:?}.as_bytes()),\n");
    }
    let output = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR")).join("assets.rs");
    fs::write(output, format!("static ASSETS: [Asset; {}] = [\n{entries}];\n", paths.len()))
}

/// Adds the files below `prefix`, except editors' temporary files and type declarations.
fn collect(prefix: &str, paths: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(Path::new(FOLDER).join(prefix))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(['.', '#']) || name.ends_with('~') || name.ends_with(".d.ts") {
            continue;
        }
        if entry.file_type()?.is_dir() {
            collect(&format!("{prefix}{name}/"), paths)?;
        } else {
            paths.push(format!("{prefix}{name}"));
        }
    }
    Ok(())
}

/// Removes indentation, and comments that start a line. This saves a quarter of the compressed size, and line numbers
/// in stack traces still match the source. Returns `None` if a string may span lines, because its value could change.
fn compact(source: &str) -> Option<String> {
    let (mut text, mut is_in_comment) = (String::new(), false);
    for mut line in source.lines().map(str::trim) {
        if is_in_comment || line.starts_with("/*") {
            (line, is_in_comment) = line.split_once("*/").map_or(("", true), |(_, rest)| (rest, false));
        } else if line.starts_with("//") {
            line = "";
        }
        if (line.matches('`').count() - line.matches("\\`").count()) % 2 == 1 || line.ends_with('\\') {
            return None;
        }
        text.extend([line, "\n"]);
    }
    Some(text)
}
