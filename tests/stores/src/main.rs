//! Compares embedded stores for the records of the batch service, and prints a Markdown table.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/stores/Cargo.toml -- 10
//! ```
//!
//! The argument is the data size in GB, 10 by default. The data is stored beside the program and deleted at the end.
//! Each phase of each store runs in a separate process, whose memory is measured.

mod phases;
mod queue;
mod store;

use std::env;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use store::Result;

/// As in the product.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Column of the table, store, and what it has to do.
const RUNS: [(&str, &str, &[&str]); 3] = [
    ("redb", "redb", &["fill", "kill", "churn", "full-disk"]),
    ("redb", "redb, plain file", &["full-disk"]),
    ("fjall", "fjall", &["fill", "kill", "churn", "full-disk"]),
];

struct Cell {
    row: String,
    column: &'static str,
    text: String,
}

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments[..] {
        [] => compare("10"),
        [gigabytes] => compare(gigabytes),
        [phase, store, folder, gigabytes] => phases::run(phase, store, Path::new(folder), gigabytes.parse()?),
        _ => Err("usage: tollgate-stores [GB]".into()),
    }
}

fn compare(gigabytes: &str) -> Result<()> {
    let folder = env::current_exe()?.with_file_name("stores-data");
    let mut cells = Vec::new();
    for (column, store, phases) in RUNS {
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        for phase in phases {
            let mut process = phase_command(phase, store, &folder, gigabytes)?.stdout(Stdio::piped()).spawn()?;
            for line in BufReader::new(process.stdout.take().ok_or("no output")?).lines() {
                let line = line?;
                eprintln!("{store}: {line}");
                let (row, text) = line.split_once(": ").ok_or("a line without a value")?;
                cells.push(Cell { row: row.to_owned(), column, text: text.to_owned() });
            }
            if !process.wait()?.success() {
                return Err(format!("{store} failed in phase {phase}").into());
            }
        }
    }
    fs::remove_dir_all(&folder)?;
    print_table(&cells);
    Ok(())
}

/// This program again, to do one phase.
fn phase_command(phase: &str, store: &str, folder: &Path, gigabytes: &str) -> Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args([phase, store]).arg(folder).arg(gigabytes);
    Ok(command)
}

fn print_table(cells: &[Cell]) {
    let mut rows: Vec<&str> = Vec::new();
    for cell in cells {
        if !rows.contains(&&*cell.row) {
            rows.push(&cell.row);
        }
    }

    println!("| | redb | fjall |\n| --- | --- | --- |");
    for row in rows {
        let text = |column| {
            cells.iter().find(|cell| cell.row == row && cell.column == column).map_or("–", |cell| &cell.text)
        };
        println!("| {row} | {} | {} |", text("redb"), text("fjall"));
    }
}
