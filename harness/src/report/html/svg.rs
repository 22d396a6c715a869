//! Provides the SVG primitives, text metrics and root element shared by all diagrams.

use maud::{Html, html};

use super::markup::{backticks_to_code, serialize_markup, strip_backticks, style_element};
use super::palette::{DIAGRAM_CSS, expand_css};

/// Width of one character of the 12.5 px monospaced font, so that layout needs no font file.
pub(crate) const CHAR_PX: f64 = 7.55;
/// Width of one character of the 11.5 px monospaced font.
pub(crate) const SMALL_CHAR_PX: f64 = 6.95;

/// Formats a coordinate with at most one decimal, so that floating-point differences between
/// platforms do not reach the output.
pub(crate) fn coord(value: f64) -> String {
    let rounded = (value * 10.0).round() / 10.0;
    // Normalise negative zero.
    format!("{}", if rounded == 0.0 { 0.0 } else { rounded })
}

pub(crate) fn rect(x: f64, y: f64, width: f64, height: f64, class: &str) -> Html {
    html! {
        rect x=(coord(x)) y=(coord(y)) width=(coord(width)) height=(coord(height)) class=(class) {}
    }
}

pub(crate) fn rounded_rect([x, y, width, height]: [f64; 4], radius: f64, class: &str) -> Html {
    html! {
        rect x=(coord(x)) y=(coord(y)) width=(coord(width)) height=(coord(height))
            rx=(coord(radius)) class=(class) {}
    }
}

pub(crate) fn line(x1: f64, y1: f64, x2: f64, y2: f64, class: &str) -> Html {
    html! { line x1=(coord(x1)) y1=(coord(y1)) x2=(coord(x2)) y2=(coord(y2)) class=(class) {} }
}

/// Draws one line of text. `anchor` is `start`, `middle` or `end`.
pub(crate) fn text(x: f64, y: f64, anchor: &str, class: &str, text: &str) -> Html {
    html! { text x=(coord(x)) y=(coord(y)) text-anchor=(anchor) class=(class) { (text) } }
}

/// Draws the title of a vertical axis, centered on `(x, y)`.
pub(crate) fn vertical_title(x: f64, y: f64, title: &str) -> Html {
    let turn = format!("rotate(-90 {} {})", coord(x), coord(y));
    html! { g transform=(turn) { (text(x, y, "middle", "small", title)) } }
}

pub(crate) fn path(d: &str, class: &str) -> Html {
    html! { path d=(d) class=(class) {} }
}

pub(crate) fn circle(x: f64, y: f64, radius: f64, class: &str) -> Html {
    html! { circle cx=(coord(x)) cy=(coord(y)) r=(coord(radius)) class=(class) {} }
}

/// An SVG image: its size in pixels, its accessible name and its elements.
#[derive(Debug, Clone)]
pub(crate) struct SvgDrawing {
    pub(crate) width: f64,
    pub(crate) height: f64,
    pub(crate) name: String,
    pub(crate) elements: Html,
}

impl SvgDrawing {
    /// Renders the image for embedding in a page, which supplies the style sheet.
    pub(crate) fn to_inline_svg(&self) -> Html {
        self.render(&html! {})
    }

    /// Renders the image as a stand-alone SVG file with its own style sheet.
    pub(crate) fn to_svg_file(&self) -> String {
        let image = self.render(&style_element(&expand_css(DIAGRAM_CSS)));
        serialize_markup(backticks_to_code(image))
    }

    fn render(&self, style: &Html) -> Html {
        let (width, height) = (self.width.round(), self.height.round());
        // The class sets how far a narrow screen may scale the image down before it scrolls.
        let class = match width {
            ..=430.0 => "slim",
            ..=700.0 => "natural",
            ..=1_000.0 => "narrow",
            _ => "wide",
        };
        html! {
            svg xmlns="http://www.w3.org/2000/svg" viewBox=(format!("0 0 {width} {height}"))
                width=(width) height=(height) role="img" aria-label=(strip_backticks(&self.name))
                class=(class) {
                title { (self.name) }
                (rect(0.0, 0.0, width, height, "ground"))
                (self.elements)
                (style)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_one_digit_and_no_minus_zero() {
        let shown: Vec<String> = [1.0, 1.04, 1.06, -0.01, 1234.56].into_iter().map(coord).collect();
        assert_eq!(shown, ["1", "1", "1.1", "0", "1234.6"]);
    }
}
