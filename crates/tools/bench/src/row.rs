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
    pub(crate) target: Option<Target>,
}

#[derive(Clone, Copy)]
pub(crate) enum Target {
    /// The highest acceptable ratio of the median to the reference's.
    Ratio(f64),
    /// The highest acceptable median.
    Milliseconds(f64),
}

impl Row {
    /// Creates a row without measurements or a target.
    pub(crate) fn new(title: &str, reference_title: &str) -> Self {
        Self { title: title.to_owned(), reference_title: reference_title.to_owned(), ..Self::default() }
    }

    /// Adds the results of a round.
    pub(crate) fn push(&mut self, value: f64, reference: f64) {
        self.values.push(value);
        self.reference.push(reference);
    }

    fn cells(&self) -> [String; 6] {
        let [value, reference] = [&self.values, &self.reference].map(|values| Spread::of(values.iter().copied()));
        let ratio = value.zip(reference).map(|(value, reference)| value.median / reference.median);
        let verdict = |actual, bound| if actual <= bound { "met" } else { "missed" };
        let target = self.target.and_then(|target| match target {
            Target::Ratio(bound) => Some(format!("≤ {bound:.2}, {}", verdict(ratio?, bound))),
            Target::Milliseconds(bound) => Some(format!("≤ {bound} ms, {}", verdict(value?.median, bound))),
        });
        [
            self.title.clone(),
            value.as_ref().map(Spread::to_string).unwrap_or_default(),
            self.reference_title.clone(),
            reference.as_ref().map(Spread::to_string).unwrap_or_default(),
            ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default(),
            target.unwrap_or_default(),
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
        Column::Name("Target"),
    ];
    filled_columns(columns, &rows.iter().map(Row::cells).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_bounds_the_ratio_or_the_value() {
        for (target, reference, expected) in [
            (Target::Ratio(2.0), vec![25.0], "25.0|2.00|≤ 2.00, met"),
            (Target::Ratio(1.0), vec![25.0], "25.0|2.00|≤ 1.00, missed"),
            (Target::Ratio(1.0), vec![], "||"),
            (Target::Milliseconds(40.0), vec![], "||≤ 40 ms, missed"),
        ] {
            let row = Row { values: vec![50.0], reference, target: Some(target), ..Row::default() };
            assert_eq!(row.cells()[3..].join("|"), expected);
        }
    }
}
