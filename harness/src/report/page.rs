//! Provides the HTML skeleton and the components shared by all pages. Each page is one
//! self-contained file that fetches nothing.
//!
//! Its Content Security Policy allows only the embedded style sheet and script, by their hashes.

use std::sync::LazyLock;

use maud::{Markup, Render, html};
use squall_checker::history::mark::Header;

use super::markup::{style, written};
use super::svg::Drawing;
use super::tokens::{AXIS, PAGE, PICTURE, css};
use super::witness::words::long;
use crate::results::Picture;

/// The style sheet of every page.
pub(crate) static STYLE: LazyLock<String> =
    LazyLock::new(|| css(&format!("{PICTURE}{PAGE}{AXIS}")));

/// Base64 SHA-256 of [`STYLE`]. A test checks it and prints the correct value on a mismatch.
pub(crate) const STYLE_HASH: &str = "HD86uN714VHJbxmo/27L6QdY8uDbuO9il59ApPzGf84=";

/// The active features that a page's Content Security Policy allows.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// No scripts and no forms.
    Still,
    /// Runs the script with this hash.
    Scripted(&'static str),
    /// Submits forms to the server, and optionally reloads after this many seconds.
    Served(Option<u32>),
}

/// Wraps `body` in a complete HTML document.
pub(crate) fn frame(title: &str, kind: Kind, body: &Markup) -> String {
    let (script, form, again_s) = match kind {
        Kind::Still => (String::new(), "'none'", None),
        Kind::Scripted(hash) => (format!(" script-src 'sha256-{hash}';"), "'none'", None),
        Kind::Served(again_s) => (String::new(), "'self'", again_s),
    };
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{STYLE_HASH}';{script} base-uri 'none'; form-action {form}"
    );
    let page = html! {
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(policy);
                @if let Some(seconds) = again_s { meta http-equiv="refresh" content=(seconds); }
                meta name="referrer" content="no-referrer";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                (style(&STYLE))
            }
            body { (body) }
        }
    };
    format!("<!doctype html>\n{}", written(&page))
}

/// A diagram of a violation with its explanation, used as a page of its own or a report section.
#[derive(Debug, Clone)]
pub(crate) struct Exhibit {
    /// Title of the stand-alone page.
    pub(crate) title: String,
    /// A short description of the violation.
    pub(crate) heading: String,
    /// Sentences that explain the violation.
    pub(crate) why: Vec<String>,
    pub(crate) drawing: Drawing,
    /// Explanation of the diagram's symbols.
    pub(crate) signs: Markup,
    /// The diagram's data as tables.
    pub(crate) evidence: Markup,
}

impl Exhibit {
    /// Renders the diagram, legend and tables, without the heading and explanation.
    pub(crate) fn body(&self) -> Markup {
        html! {
            div.panel { (self.drawing.markup()) }
            (self.signs)
            (self.evidence)
        }
    }

    /// Renders stand-alone SVG and HTML files. `breadcrumb` identifies the run.
    pub(crate) fn picture(&self, run: &Markup) -> Picture {
        let main = html! {
            main {
                (run)
                h1 { span { "✕ INVALID" } b { (self.heading) } }
                @for sentence in &self.why { p.why { (sentence) } }
                (self.body())
            }
        };
        Picture { svg: self.drawing.file(), html: frame(&self.title, Kind::Still, &main) }
    }
}

/// Renders the line that identifies a run (name, system, workload, seed), followed by `extra`.
pub(crate) fn crumb(header: &Header, more: &[String]) -> Markup {
    let facts = [
        long(&header.run),
        long(&header.system),
        long(&header.workload),
        format!("seed {}", header.seed),
    ];
    let facts = facts.iter().chain(more).filter(|fact| !fact.is_empty());
    html! { p.crumb { b { "squall" } @for fact in facts { span { (fact) } } } }
}

/// Renders a legend from `(is_present, text)` pairs, listing only the symbols that are present.
pub(crate) fn legend(signs: &[(bool, &str)]) -> Markup {
    let shown = signs.iter().filter(|(is_there, _)| *is_there);
    html! { ul.legend { @for (_, text) in shown { li { (text) } } } }
}

/// Renders an HTML table. A row whose flag is `true` is highlighted as part of a violation.
pub(crate) fn table<const N: usize>(
    titles: [impl Render; N],
    rows: impl Iterator<Item = ([Markup; N], bool)>,
) -> Markup {
    html! {
        div.panel {
            table {
                thead { tr { @for title in titles { th scope="col" { (title) } } } }
                tbody {
                    @for (cells, is_wrong) in rows {
                        tr.wrong[is_wrong] { @for cell in cells { td { (cell) } } }
                    }
                }
            }
        }
    }
}

/// Converts strings into escaped table cells.
pub(crate) fn cells<const N: usize>(texts: [String; N]) -> [Markup; N] {
    texts.map(|text| html! { (text) })
}

/// Capitalises `text` and appends a full stop. A leading name such as `n2` keeps its case.
pub(crate) fn sentence(text: &str) -> String {
    let is_name = text.split([' ', ',', ':']).next().is_some_and(|word| word.contains(is_digit));
    let mut characters = text.chars();
    let first = characters.next().filter(|_| !is_name);
    let first = first.map(|first| first.to_uppercase().to_string());
    format!("{}.", first.map_or_else(|| text.to_owned(), |first| first + characters.as_str()))
}

fn is_digit(character: char) -> bool {
    character.is_ascii_digit()
}
