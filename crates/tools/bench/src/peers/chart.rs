//! The ratios as an SVG chart. The axis is logarithmic, so that a loss is as long as a win by the same factor.

/// Sizes in pixels.
const LINE: usize = 24;
const WIDTH: f64 = 840.0;
const PLOT_LEFT: f64 = 440.0;
const PLOT_WIDTH: f64 = 340.0;

/// Readable on light and dark pages, and with red-green color blindness.
const WIN: &str = "#4c8dae";
const LOSS: &str = "#d08432";

/// The texts must not contain XML markup.
pub(super) struct Bar {
    pub(super) workload: &'static str,
    pub(super) peer: &'static str,
    pub(super) ratio: f64,
}

/// Bars start at parity: wins extend to the left, losses to the right.
pub(super) fn chart(bars: &[Bar]) -> String {
    let logarithms = bars.iter().map(|bar| bar.ratio.log2());
    let (low, high) = (logarithms.clone().fold(-1.0, f64::min), logarithms.fold(1.0, f64::max));
    let position = |ratio: f64| PLOT_LEFT + PLOT_WIDTH * (ratio.log2() - low) / (high - low);
    let (parity, height) = (position(1.0), LINE * (bars.len() + 2));

    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" font-family="sans-serif" font-size="13" fill="#808080">
<text y="16" font-weight="bold">Tollgate's CPU per decision, relative to the peer (log scale, lower is better)</text>
<text x="{parity:.1}" y="40" text-anchor="middle">peer = 1</text>
<path d="M{parity:.1} 44V{height}" stroke="#808080"/>
"##
    );
    for (index, Bar { workload, peer, ratio }) in bars.iter().enumerate() {
        let (top, end) = (LINE * (index + 2), position(*ratio));
        let (left, length, label) = (end.min(parity), (end - parity).abs(), end.max(parity) + 6.0);
        let color = if *ratio <= 1.0 { WIN } else { LOSS };
        svg += &format!(
            r#"<g transform="translate(0 {top})"><text y="15">{workload}</text><text x="255" y="15">vs {peer}</text>
<rect x="{left:.1}" width="{length:.1}" fill="{color}" height="20"/><text x="{label:.1}" y="15">{ratio:.2}×</text></g>
"#
        );
    }
    svg + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_mirrors_a_win_by_the_same_factor() {
        let svg = chart(&[0.25, 4.0].map(|ratio| Bar { workload: "a", peer: "b", ratio }));
        assert!(svg.contains(&format!(r#"x="440.0" width="170.0" fill="{WIN}""#)), "{svg}");
        assert!(svg.contains(&format!(r#"x="610.0" width="170.0" fill="{LOSS}""#)), "{svg}");
    }
}
