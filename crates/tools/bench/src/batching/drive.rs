//! Lets an external program drive a batch size controller over standard input and output.

use std::io::{BufRead, Write};

use anyhow::{Context, Result};
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};
use tollgate_adaptive::Sizing;

/// The algorithm of this name in the configuration.
pub(super) fn parse_sizing(name: &str) -> Result<Sizing, Error> {
    Sizing::deserialize(StrDeserializer::new(name))
}

/// Reads the lane's limits and then one outcome per line. Writes the next batch size after each line.
pub(super) fn drive(sizing: Sizing, input: impl BufRead, mut output: impl Write) -> Result<()> {
    let mut lines = input.lines();
    let limits = lines.next().context("the first line must be the limits of the lane")??;
    let mut controller = sizing.controller(serde_json::from_str(&limits).context("line 1")?);
    writeln!(output, "{}", controller.next().size)?;
    for (index, line) in lines.enumerate() {
        controller.observe(&serde_json::from_str(&line?).with_context(|| format!("line {}", index + 2))?);
        writeln!(output, "{}", controller.next().size)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_answered_with_the_size_of_the_next_call() {
        let limits = r#"{"latency_s":1,"initial_size":10,"max_size":50}"#;
        let call = r#"{"items":10,"returned":0,"in_time":10,"latency_s":0.1,"busy_s":0.1,"is_cut_short":false}"#;
        let sizes = |sizing: &str, lines: &[&str]| {
            let mut output = Vec::new();
            let driven = drive(parse_sizing(sizing).expect("it is known"), lines.join("\n").as_bytes(), &mut output);
            driven.map(|()| String::from_utf8(output).expect("digits"))
        };
        assert_eq!(sizes("fixed", &[limits, call, call]).expect("they are valid"), "10\n10\n10\n");
        assert_eq!(sizes("aimd", &[limits, call]).expect("they are valid"), "10\n11\n");
        assert_eq!(sizes("aimd", &[limits, "{}"]).expect_err("it has no items").to_string(), "line 2");
        assert!(parse_sizing("guess").is_err());
    }
}
