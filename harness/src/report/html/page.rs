//! Provides the HTML skeleton and the components shared by all pages. Each page is one
//! self-contained file that fetches nothing.
//!
//! Its Content Security Policy allows only the embedded style sheet and script, by their hashes.

use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use maud::{Html, ToHtml, html};
use sha2::{Digest, Sha256};
use squall_checker::history::mark::HistoryHeader;

use super::markup::{backticks_to_code, serialize_markup, style_element};
use super::palette::{AXIS_CSS, DIAGRAM_CSS, PAGE_CSS, expand_css};
use super::svg::SvgDrawing;
use crate::report::witness::short_text::truncate_long;
use crate::results::DiagramFiles;

/// The style sheet of every page.
pub(crate) static STYLE: LazyLock<String> =
    LazyLock::new(|| expand_css(&format!("{DIAGRAM_CSS}{PAGE_CSS}{AXIS_CSS}")));

/// What a page may do, such as run a script or submit forms. It determines the page's Content
/// Security Policy.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PageKind {
    /// No scripts and no forms.
    Static,
    /// The page may run this inline script.
    Scripted(&'static str),
    /// Submits forms to the server, and may run this inline script.
    Served(&'static str),
}

/// Wraps `body` in a complete HTML document. Text in backticks is set as code.
pub(crate) fn render_document(title: &str, kind: PageKind, body: &Html) -> String {
    let source = |text: &str| format!("'sha256-{}'", BASE64_STANDARD.encode(Sha256::digest(text)));
    let script = match kind {
        PageKind::Static => String::new(),
        PageKind::Scripted(text) | PageKind::Served(text) => {
            format!(" script-src {};", source(text))
        }
    };
    let form = if matches!(kind, PageKind::Served(_)) { "'self'" } else { "'none'" };
    let style = source(&STYLE);
    let policy = format!(
        "default-src 'none'; style-src {style};{script} img-src data:; base-uri 'none'; form-action {form}"
    );
    let page = html! {
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(policy);
                meta name="referrer" content="no-referrer";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                (style_element(&STYLE))
            }
            body { (body) }
        }
    };
    format!("<!doctype html>\n{}", serialize_markup(backticks_to_code(page)))
}

/// A diagram of a violation with its explanation, used as a page of its own or a report section.
#[derive(Debug, Clone)]
pub(crate) struct ViolationFigure {
    /// Title of the stand-alone page.
    pub(crate) title: String,
    /// A short description of the violation.
    pub(crate) heading: String,
    /// Sentences that explain the violation.
    pub(crate) explanation: Vec<String>,
    pub(crate) drawing: SvgDrawing,
    /// Explanation of the diagram's symbols.
    pub(crate) legend: Html,
    /// HTML tables that list the data shown in the diagram.
    pub(crate) evidence: Html,
}

impl ViolationFigure {
    /// Renders the diagram, legend and tables, without the heading and explanation.
    pub(crate) fn render_body(&self) -> Html {
        html! {
            div.panel { (self.drawing.to_inline_svg()) }
            (self.legend)
            (self.evidence)
        }
    }

    /// Renders stand-alone SVG and HTML files. `breadcrumb` identifies the run.
    pub(crate) fn to_files(&self, breadcrumb: &Html) -> DiagramFiles {
        let main = html! {
            main {
                (breadcrumb)
                h1 { span { "✕ INVALID" } b { (self.heading) } }
                @for sentence in &self.explanation { p.why { (sentence) } }
                (self.render_body())
            }
        };
        DiagramFiles {
            svg: self.drawing.to_svg_file(),
            html: render_document(&self.title, PageKind::Static, &main),
        }
    }
}

/// Renders the line that identifies a run (name, system, workload, seed), followed by `extra`.
pub(crate) fn breadcrumb(header: &HistoryHeader, extra: &[String]) -> Html {
    let facts = [
        truncate_long(&header.run),
        truncate_long(&header.system),
        truncate_long(&header.workload),
        format!("seed {}", header.seed),
    ];
    let facts = facts.iter().chain(extra).filter(|fact| !fact.is_empty());
    html! { p.crumb { b { "squall" } @for fact in facts { span { (fact) } } } }
}

/// Renders a legend from `(is_present, text)` pairs, listing only the symbols that are present.
pub(crate) fn render_legend(entries: &[(bool, &str)]) -> Html {
    let present = entries.iter().filter(|(is_present, _)| *is_present);
    html! { ul.legend { @for (_, text) in present { li { (text) } } } }
}

/// Renders an HTML table. A row whose flag is `true` is highlighted as part of a violation.
pub(crate) fn html_table<const N: usize>(
    titles: [impl ToHtml; N],
    rows: impl Iterator<Item = ([Html; N], bool)>,
) -> Html {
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
pub(crate) fn text_cells<const N: usize>(texts: [String; N]) -> [Html; N] {
    texts.map(|text| html! { (text) })
}

/// Capitalises `text` and appends a full stop. A leading name such as `n2` keeps its case.
pub(crate) fn to_sentence(text: &str) -> String {
    let is_name = text.split([' ', ',', ':']).next().is_some_and(|word| word.contains(is_digit));
    let mut characters = text.chars();
    let first = characters.next().filter(|_| !is_name);
    let first = first.map(|first| first.to_uppercase().to_string());
    format!("{}.", first.map_or_else(|| text.to_owned(), |first| first + characters.as_str()))
}

fn is_digit(character: char) -> bool {
    character.is_ascii_digit()
}
