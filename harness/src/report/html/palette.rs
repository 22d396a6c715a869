//! Defines the light and dark colour palette and expands the style sheet templates.
//!
//! Rules refer to colours as `$name`. [`expand_css`] emits them once with the light colours and
//! again, for dark screens, with the dark ones. It inlines the colours because SVG viewers other
//! than browsers do not support CSS variables. The dark rules apply only to `screen`, so printouts
//! stay light.

/// Each colour's name, light value and dark value. A colour has one meaning on all pages, so all
/// kinds of faults share one and are told apart by their labels.
const PALETTE: &[(&str, &str, &str)] = &[
    // A name must come before any other name that is its prefix.
    ("$ok-soft", "#e3eef8", "#12283d"),
    ("$ok", "#1668b0", "#63aef0"),
    ("$unknown-soft", "#fbeeda", "#33240d"),
    ("$unknown", "#9c5300", "#f0a23c"),
    ("$bad-soft", "#fbe6ee", "#3a1626"),
    // The result of shading a panel with `$bad` at 10 % opacity.
    ("$plate", "#f7e7ed", "#2d232e"),
    ("$bad", "#b3124f", "#ff6a9b"),
    ("$ink-2", "#55606c", "#a9b3bf"),
    ("$ink", "#1a1f26", "#e7ebf0"),
    ("$good", "#0b6b57", "#86eed0"),
    ("$failed", "#6d7680", "#c0c8d1"),
    ("$line-2", "#e9ecef", "#222932"),
    ("$line", "#d5dae0", "#303842"),
    ("$panel", "#ffffff", "#161b22"),
    ("$sunk", "#f3f4f2", "#1d242d"),
    ("$ground", "#fafaf8", "#0f1318"),
    ("$fault", "#6b3fc4", "#b79cf7"),
];

/// Style rules for diagrams, both stand-alone and embedded in a page.
pub(in crate::report) const DIAGRAM_CSS: &str = include_str!("../assets/picture.css");

/// Style rules for the HTML pages.
pub(in crate::report) const PAGE_CSS: &str = include_str!("../assets/page.css");

/// Style rules for the time-axis chart.
pub(in crate::report) const AXIS_CSS: &str = include_str!("../assets/axis.css");

/// Builds a style sheet with light and dark colour schemes from a template with `$` colour
/// placeholders. Each line with a placeholder is repeated, with the dark colour, in a media query.
pub(in crate::report) fn expand_css(template: &str) -> String {
    let colored: String = template
        .lines()
        .filter(|line| line.contains('$'))
        .map(|line| format!("  {line}\n"))
        .collect();
    let light =
        PALETTE.iter().fold(template.to_owned(), |css, (name, light, _)| css.replace(name, light));
    let dark = PALETTE.iter().fold(colored, |css, (name, _, dark)| css.replace(name, dark));
    format!("\n{light}@media screen and (prefers-color-scheme: dark) {{\n{dark}}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each text colour and the backgrounds on which it appears.
    const TEXT_ON: &[(&str, &[&str])] = &[
        ("$ink", &["$panel", "$ground", "$sunk", "$ok-soft", "$unknown-soft", "$bad-soft"]),
        ("$ink-2", &["$panel", "$ground", "$sunk", "$ok-soft", "$unknown-soft"]),
        ("$bad", &["$panel", "$ground", "$bad-soft", "$plate"]),
        ("$unknown", &["$panel", "$unknown-soft"]),
        ("$ok", &["$panel", "$ground", "$ok-soft"]),
        ("$good", &["$panel", "$ground"]),
        ("$failed", &["$panel"]),
        ("$fault", &["$panel"]),
    ];

    /// Returns a function from a channel's offset in `#rrggbb` to its linear intensity.
    fn linear_channel(color: &str) -> impl Fn(usize) -> f64 {
        move |offset| {
            let srgb =
                f64::from(u8::from_str_radix(&color[offset..offset + 2], 16).unwrap()) / 255.0;
            if srgb <= 0.03928 { srgb / 12.92 } else { ((srgb + 0.055) / 1.055).powf(2.4) }
        }
    }

    /// Returns the relative luminance as defined by WCAG 2.1.
    fn luminance(color: &str) -> f64 {
        let channel = linear_channel(color);
        0.2126 * channel(1) + 0.7152 * channel(3) + 0.0722 * channel(5)
    }

    #[test]
    fn every_text_color_has_enough_contrast() {
        let lookup = |name: &str| PALETTE.iter().find(|(other, ..)| *other == name).unwrap();
        for (text, backgrounds) in TEXT_ON {
            for background in *backgrounds {
                for (scheme, text_color, ground_color) in [
                    ("light", lookup(text).1, lookup(background).1),
                    ("dark", lookup(text).2, lookup(background).2),
                ] {
                    let (a, b) = (luminance(text_color), luminance(ground_color));
                    let contrast = (a.max(b) + 0.05) / (a.min(b) + 0.05);
                    assert!(contrast >= 4.5, "{text} on {background}, {scheme}: {contrast:.2}");
                }
            }
        }
    }

    /// RGB matrices that simulate colour blindness: Machado, Oliveira and Fernandes 2009, severity
    /// 1.0.
    const COLOR_BLINDNESS: [(&str, [[f64; 3]; 3]); 3] = [
        (
            "protanopia",
            [
                [0.152286, 1.052583, -0.204868],
                [0.114503, 0.786281, 0.099216],
                [-0.003882, -0.048116, 1.051998],
            ],
        ),
        (
            "deuteranopia",
            [
                [0.367322, 0.860646, -0.227968],
                [0.280085, 0.672501, 0.047413],
                [-0.011820, 0.042940, 0.968881],
            ],
        ),
        (
            "tritanopia",
            [
                [1.255528, -0.076749, -0.178779],
                [-0.078411, 0.930809, 0.147602],
                [0.004733, 0.691367, 0.303900],
            ],
        ),
    ];

    /// Converts `color` to CIE L*a*b* (D65) after applying a colour blindness `matrix`.
    fn simulated_lab(color: &str, matrix: &[[f64; 3]; 3]) -> [f64; 3] {
        let light = [1, 3, 5].map(linear_channel(color));
        let dot = |row: &[f64; 3]| row.iter().zip(light).map(|(a, b)| a * b).sum::<f64>();
        let [r, g, b] = [0, 1, 2].map(|channel| dot(&matrix[channel]).clamp(0.0, 1.0));
        let xyz = [
            (0.4124 * r + 0.3576 * g + 0.1805 * b) / 0.9505,
            0.2126 * r + 0.7152 * g + 0.0722 * b,
            (0.0193 * r + 0.1192 * g + 0.9505 * b) / 1.089,
        ];
        let [x, y, z] =
            xyz.map(|part| if part > 0.008856 { part.cbrt() } else { 7.787 * part + 16.0 / 116.0 });
        [116.0 * y - 16.0, 500.0 * (x - y), 200.0 * (y - z)]
    }

    #[test]
    fn adjacent_colors_are_distinguishable_with_color_blindness() {
        let set = ["$ok", "$failed", "$unknown", "$bad"];
        let lookup = |name: &str| PALETTE.iter().find(|(other, ..)| *other == name).unwrap();
        let mut near = Vec::new();
        for (index, one) in set.iter().enumerate() {
            for other in &set[index + 1..] {
                for (kind, matrix) in &COLOR_BLINDNESS {
                    for (scheme, a, b) in [
                        ("light", lookup(one).1, lookup(other).1),
                        ("dark", lookup(one).2, lookup(other).2),
                    ] {
                        let (a, b) = (simulated_lab(a, matrix), simulated_lab(b, matrix));
                        let distance =
                            a.iter().zip(b).map(|(a, b)| (a - b).powi(2)).sum::<f64>().sqrt();
                        if distance < 9.0 {
                            near.push(format!("{one} {other}, {kind}, {scheme}: {distance:.1}"));
                        }
                    }
                }
            }
        }
        assert!(near.is_empty(), "{near:#?}");
    }

    #[test]
    fn every_name_in_the_sheets_is_a_color() {
        for template in [DIAGRAM_CSS, PAGE_CSS, AXIS_CSS] {
            let css = expand_css(template);
            assert!(!css.contains('$') && !css.contains('<'), "{css}");
            assert_eq!(css.matches('{').count(), css.matches('}').count());
            assert!(!css.contains("url(") && !css.contains("@import"), "nothing is fetched");
        }
    }
}
