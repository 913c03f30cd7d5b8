//! The price and the maximum output tokens of generated images.

use crate::CallBody;

/// The largest image that OpenAI generates: 3840 x 2160.
const MAX_PIXELS: u64 = 8_294_400;

/// Output tokens billed for each preview in a stream.
const PARTIAL_IMAGE_TOKENS: u64 = 100;

/// OpenAI's default `frame_count`.
const GIF_FRAMES: u64 = 9;

/// How size and quality change the price per image.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum ImagePricing {
    /// All images cost the same.
    #[default]
    Flat,
    /// Small images cost less.
    DallE2,
    /// HD quality and an oblong shape each add the base price.
    DallE3,
}

impl ImagePricing {
    pub(crate) fn of(model: &str) -> Self {
        match model {
            "dall-e-2" => Self::DallE2,
            "dall-e-3" => Self::DallE3,
            _ => Self::Flat,
        }
    }

    /// The price of one requested image, given that of a standard 1024 x 1024 one.
    pub(crate) fn price(self, standard: u64, body: &CallBody) -> u64 {
        match (self, edges(body)) {
            (Self::DallE2, Some((256, 256))) => standard * 8 / 10,
            (Self::DallE2, Some((512, 512))) => standard * 9 / 10,
            (Self::Flat | Self::DallE2, _) => standard,
            (Self::DallE3, edges) => {
                let is_hd = body.field::<String>("quality").as_deref() == Some("hd");
                standard * (1 + u64::from(is_hd) + u64::from(edges.is_some_and(|(width, height)| width != height)))
            }
        }
    }
}

/// Maximum output tokens of one requested image.
///
/// GPT Image bills the cells of a grid, times (2 + megapixels) / 4. These grids cover all models up to version 2.6.
pub(crate) fn image_tokens(body: &CallBody, max_output: Option<u64>) -> u64 {
    let grid = match body.field::<String>("quality").as_deref() {
        Some("low") => 34,
        Some("medium") => 48,
        _ => 96,
    };
    let pixels = edges(body).map_or(MAX_PIXELS, |(width, height)| u64::from(width) * u64::from(height));
    let frame = (grid * grid * (2_000_000 + pixels)).div_ceil(4_000_000).min(max_output.unwrap_or(u64::MAX));

    let is_gif = body.field::<String>("output_format").as_deref() == Some("gif");
    let frames = if is_gif { number(body, "frame_count").unwrap_or(GIF_FRAMES).max(1) } else { 1 };
    frame * frames + PARTIAL_IMAGE_TOKENS * number(body, "partial_images").unwrap_or(0)
}

fn edges(body: &CallBody) -> Option<(u16, u16)> {
    let size: String = body.field("size")?;
    let (width, height) = size.split_once('x')?;
    width.parse().ok().zip(height.parse().ok())
}

/// Reads a small number, which a form sends as text.
fn number(body: &CallBody, name: &str) -> Option<u64> {
    body.field::<u16>(name).or_else(|| body.field::<String>(name)?.parse().ok()).map(u64::from)
}
