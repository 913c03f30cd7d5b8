//! The rows of a table: each a measurement, most beside a reference.

use tollgate_table::Column;

use crate::report::filled_columns;
use crate::spread::Spread;

#[derive(Default)]
pub(crate) struct Row {
    /// Includes the unit.
    pub(crate) title: String,
    /// One value for each round.
    pub(crate) values: Vec<f64>,
    pub(crate) reference_title: String,
    /// Empty if there is no reference.
    pub(crate) reference: Vec<f64>,
}

impl Row {
    /// Creates a row without measurements.
    pub(crate) fn new(title: &str, reference_title: &str) -> Self {
        Self { title: title.to_owned(), reference_title: reference_title.to_owned(), ..Self::default() }
    }

    /// Adds the results of a round.
    pub(crate) fn push(&mut self, value: f64, reference: f64) {
        self.values.push(value);
        self.reference.push(reference);
    }

    fn cells(&self) -> [String; 5] {
        let [value, reference] = [&self.values, &self.reference].map(|values| Spread::of(values.iter().copied()));
        let ratio = value.zip(reference).map(|(value, reference)| value.median / reference.median);
        [
            self.title.clone(),
            value.as_ref().map(Spread::to_string).unwrap_or_default(),
            self.reference_title.clone(),
            reference.as_ref().map(Spread::to_string).unwrap_or_default(),
            ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default(),
        ]
    }
}

/// The rows in Markdown.
pub(crate) fn table(rows: &[Row]) -> String {
    let columns = [
        Column::Name("Measurement"),
        Column::Number("Result"),
        Column::Name("Compared with"),
        Column::Number("Reference"),
        Column::Number("Ratio"),
    ];
    filled_columns(columns, &rows.iter().map(Row::cells).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_a_ratio_only_with_a_reference() {
        for (reference, expected) in [(vec![25.0], "25.0|2.00"), (vec![], "|")] {
            let row = Row { values: vec![50.0], reference, ..Row::default() };
            assert_eq!(row.cells()[3..].join("|"), expected);
        }
    }
}
