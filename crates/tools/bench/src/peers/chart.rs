//! The ratios as an SVG chart. The axis is logarithmic, so that a loss is as long as a win by the same factor.

/// Sizes in pixels.
const LINE: usize = 20;
const WIDTH: f64 = 840.0;
const PLOT_LEFT: f64 = 440.0;
const PLOT_WIDTH: f64 = 340.0;

/// Readable on light and dark pages, and with red-green color blindness.
const WIN: &str = "#4c8dae";
const LOSS: &str = "#d08432";

/// The texts must not contain XML markup.
pub(super) struct Bar {
    /// The heading above consecutive bars.
    pub(super) group: &'static str,
    pub(super) workload: &'static str,
    pub(super) peer: &'static str,
    pub(super) ratio: f64,
}

/// Bars start at parity: wins extend to the left, losses to the right.
pub(super) fn chart(bars: &[Bar]) -> String {
    let logarithms = bars.iter().map(|bar| bar.ratio.log2());
    let (low, high) = (logarithms.clone().fold(-1.0, f64::min), logarithms.fold(1.0, f64::max));
    let position = |ratio: f64| PLOT_LEFT + PLOT_WIDTH * (ratio.log2() - low) / (high - low);
    let groups: Vec<&[Bar]> = bars.chunk_by(|left, right| left.group == right.group).collect();
    let (parity, height) = (position(1.0), LINE * (bars.len() + 2 * groups.len() + 1));

    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" font-family="sans-serif" font-size="13" fill="#808080">
<text y="16" font-weight="bold">Tollgate's CPU per decision, relative to the peer (log scale, lower is better)</text>
<text x="{parity:.1}" y="44" text-anchor="middle">peer = 1</text>
<path d="M{parity:.1} 50V{height}" stroke="#808080"/>
"##
    );
    let mut top = LINE;
    for group in groups {
        top += 2 * LINE;
        svg += &format!("<text y=\"{}\" font-weight=\"bold\">{}</text>\n", top - 6, group[0].group);
        for Bar { workload, peer, ratio, .. } in group {
            let end = position(*ratio);
            let (left, length, label) = (end.min(parity), (end - parity).abs(), end.max(parity) + 6.0);
            let color = if *ratio <= 1.0 { WIN } else { LOSS };
            svg += &format!(
                r#"<g transform="translate(0 {top})"><text y="13">{workload}</text><text x="270" y="13">vs {peer}</text>
<rect x="{left:.1}" width="{length:.1}" fill="{color}" height="16"/><text x="{label:.1}" y="13">{ratio:.2}×</text></g>
"#
            );
            top += LINE;
        }
    }
    svg + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_mirrors_a_win_by_the_same_factor() {
        let svg = chart(&[0.25, 4.0].map(|ratio| Bar { group: "g", workload: "a", peer: "b", ratio }));
        assert!(svg.contains(&format!(r#"x="440.0" width="170.0" fill="{WIN}""#)), "{svg}");
        assert!(svg.contains(&format!(r#"x="610.0" width="170.0" fill="{LOSS}""#)), "{svg}");
    }
}
