//! Parses custom formats in nginx's `log_format` syntax, such as `$remote_addr [$time_local] "$request"`.

use std::str::FromStr;

use super::fields::{ADDRESS, Fields, TIME};
use super::log_line::{LineProblem, excerpt};

/// A parsed log format pattern.
#[derive(Clone, Debug)]
pub(super) struct Template {
    /// Text before the first variable.
    start: String,
    /// Each variable and the delimiter after it. Only the last delimiter may be empty.
    variables: Vec<(String, String)>,
}

impl FromStr for Template {
    type Err = String;

    fn from_str(pattern: &str) -> Result<Self, String> {
        let mut parts = pattern.split('$');
        let start = parts.next().unwrap_or_default().to_owned();
        let variables: Vec<_> = parts.map(split_variable).collect();
        if let Some((name, _)) = variables.iter().rev().skip(1).find(|(_, end)| end.is_empty()) {
            return Err(format!("nothing separates ${name} from the next variable"));
        }
        for names in [ADDRESS, TIME] {
            if !variables.iter().any(|(name, _)| names.contains(&name.as_str())) {
                return Err(format!("the pattern needs one of ${}", names.join(", $")));
            }
        }
        Ok(Self { start, variables })
    }
}

/// Splits `name rest` or `{name}rest`.
fn split_variable(text: &str) -> (String, String) {
    let end = text.find(|char: char| !char.is_ascii_alphanumeric() && char != '_').unwrap_or(text.len());
    let braced = text.strip_prefix('{').and_then(|text| text.split_once('}'));
    let (name, rest) = braced.unwrap_or(text.split_at(end));
    (name.to_owned(), rest.to_owned())
}

impl Template {
    /// The values of the variables in a line.
    pub(super) fn fields(&self, line: &str) -> Result<Fields, LineProblem> {
        let misfit = |rest: &str| LineProblem::OtherFormat(excerpt(rest));
        let mut rest = line.strip_prefix(&self.start).ok_or_else(|| misfit(line))?;
        let mut fields = Fields::default();
        for (name, end) in &self.variables {
            // A space after a comma is inside a list, and `$time_local` has one before its zone.
            let ends = rest.match_indices(end.as_str()).map(|(index, _)| index);
            let mut ends = ends.filter(|index| end != " " || !rest[..*index].ends_with(','));
            let length = if end.is_empty() {
                Some(rest.len())
            } else {
                ends.nth(usize::from(name == "time_local" && end == " "))
            };
            let length = length.ok_or_else(|| misfit(rest))?;
            fields.0.insert(name.clone(), rest[..length].to_owned());
            rest = &rest[length + end.len()..];
        }
        Ok(fields)
    }
}
