//! Renders bar and line charts as SVG for the documentation.

use std::fmt::Write;

/// Sizes in pixels: of a bar with its gap, and of the columns for names, bars and figures.
const BAR: usize = 26;
const NAMES: usize = 230;
const BARS: usize = 360;
const FIGURES: usize = 70;

/// Horizontal bars, one for each named figure, none of them negative. The longest fills its column.
pub(crate) fn bars(title: &str, figures: &[(String, f64)]) -> String {
    let most = figures.iter().map(|(_, figure)| *figure).fold(f64::MIN_POSITIVE, f64::max);
    let (width, height) = (NAMES + BARS + FIGURES, BAR * (figures.len() + 1) + 10);

    // Grey is readable on a white page and on a black one.
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" \
         font-family=\"sans-serif\" font-size=\"13\" fill=\"#808080\">\n<text x=\"0\" y=\"16\">{title}</text>\n"
    );
    for (index, (name, figure)) in figures.iter().enumerate() {
        let (top, long) = (BAR * (index + 1), BARS as f64 * figure / most);
        let (text, end) = (top + 16, NAMES as f64 + long + 6.0);
        writeln!(
            svg,
            "<text x=\"{}\" y=\"{text}\" text-anchor=\"end\">{name}</text>\
             <rect x=\"{NAMES}\" y=\"{top}\" width=\"{long:.1}\" height=\"{}\" fill=\"#4c8dae\"/>\
             <text x=\"{end:.1}\" y=\"{text}\">{figure:.2}</text>",
            NAMES - 8,
            BAR - 4,
        )
        .expect("writing to a string cannot fail");
    }

    svg + "</svg>\n"
}

/// Height of a plot of lines, in pixels.
const HEIGHT: usize = 220;

/// Colours of lines, readable on a white page and on a black one.
const COLOURS: [&str; 4] = ["#6f8f3a", "#b08a2e", "#a05a8c", "#4c8dae"];

/// A line chart of named series, with x from 0 to 1 and non-negative y.
pub(crate) fn lines(title: &str, lines: &[(String, Vec<(f64, f64)>)]) -> String {
    let width = NAMES + BARS + FIGURES;
    let most = lines.iter().flat_map(|(_, points)| points).map(|(_, value)| *value).fold(f64::MIN_POSITIVE, f64::max);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {HEIGHT}\" width=\"{width}\" \
         font-family=\"sans-serif\" font-size=\"13\" fill=\"#808080\">\n<text x=\"0\" y=\"16\">{title}, up to {most:.0}</text>\n"
    );
    for (index, (name, points)) in lines.iter().enumerate() {
        let colour = COLOURS[(COLOURS.len() - lines.len() % COLOURS.len() + index) % COLOURS.len()];
        let place = |(at, value): &(f64, f64)| {
            format!("{:.1},{:.1}", at * width as f64, HEIGHT as f64 - value / most * (HEIGHT - 2 * BAR) as f64)
        };
        let path: Vec<String> = points.iter().map(place).collect();
        writeln!(
            svg,
            "<text x=\"{}\" y=\"36\" fill=\"{colour}\">{name}</text>\
             <polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\"/>",
            110 * index,
            path.join(" "),
        )
        .expect("writing to a string cannot fail");
    }

    svg + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_as_long_as_their_figures() {
        let svg = bars("CPU", &[("one".to_owned(), 1.0), ("two".to_owned(), 0.5), ("none".to_owned(), 0.0)]);
        for width in ["width=\"360.0\"", "width=\"180.0\"", "width=\"0.0\""] {
            assert_eq!(svg.matches(width).count(), 1, "{width} in {svg}");
        }
    }
}
