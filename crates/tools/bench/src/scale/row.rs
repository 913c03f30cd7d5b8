//! The rows of the table: each a measurement beside its reference.

use tollgate_table::{Column, Style};

use crate::spread::Spread;

pub(super) struct Row {
    /// Includes the unit.
    pub(super) title: String,
    /// One value for each round.
    pub(super) values: Vec<f64>,
    pub(super) reference_title: String,
    /// Empty if the reference was skipped.
    pub(super) reference: Vec<f64>,
    pub(super) target: Option<Target>,
}

#[derive(Clone, Copy)]
pub(super) enum Target {
    /// The highest acceptable ratio of the median to the reference's.
    Ratio(f64),
    /// The highest acceptable median.
    Mebibytes(f64),
}

impl Row {
    fn cells(&self) -> [String; 6] {
        let [value, reference] = [&self.values, &self.reference].map(|values| Spread::of(values.iter().copied()));
        let ratio = value.zip(reference).map(|(value, reference)| value.median / reference.median);
        let verdict = |actual, bound| if actual <= bound { "met" } else { "missed" };
        let target = self.target.and_then(|target| match target {
            Target::Ratio(bound) => Some(format!("≤ {bound:.2}, {}", verdict(ratio?, bound))),
            Target::Mebibytes(bound) => Some(format!("≤ {bound} MiB, {}", verdict(value?.median, bound))),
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
pub(super) fn table(rows: &[Row]) -> String {
    let columns = [
        Column::Name("Measurement"),
        Column::Number("Result"),
        Column::Name("Compared with"),
        Column::Number("Reference"),
        Column::Number("Ratio"),
        Column::Name("Target"),
    ];
    tollgate_table::render(columns, rows.iter().map(Row::cells), Style::Markdown)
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
            (Target::Mebibytes(40.0), vec![], "||≤ 40 MiB, missed"),
        ] {
            let (title, reference_title) = Default::default();
            let row = Row { title, values: vec![50.0], reference_title, reference, target: Some(target) };
            assert_eq!(row.cells()[3..].join("|"), expected);
        }
    }
}
