//! The frame of every page, one file that fetches nothing, and the parts that pages share.
//!
//! The policy in its head allows the one style sheet and the one script, by their hashes, and
//! nothing else.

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

/// SHA-256 of [`STYLE`], base64. A test compares; it also says the right one.
pub(crate) const STYLE_HASH: &str = "HD86uN714VHJbxmo/27L6QdY8uDbuO9il59ApPzGf84=";

/// What a page may do beside showing itself.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// Nothing.
    Still,
    /// Run the script that has this hash.
    Scripted(&'static str),
    /// Send its form to the server, and load itself again after so many seconds.
    Served(Option<u32>),
}

/// A whole page with this title around its main element.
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

/// A picture with its words: a page of its own, and a part of the report.
#[derive(Debug, Clone)]
pub(crate) struct Exhibit {
    /// What the page is called.
    pub(crate) title: String,
    /// What is wrong, in a few words.
    pub(crate) heading: String,
    /// The same in sentences.
    pub(crate) why: Vec<String>,
    pub(crate) drawing: Drawing,
    /// What its signs mean.
    pub(crate) signs: Markup,
    /// The same as tables.
    pub(crate) evidence: Markup,
}

impl Exhibit {
    /// Picture, signs and evidence, without the words.
    pub(crate) fn body(&self) -> Markup {
        html! {
            div.panel { (self.drawing.markup()) }
            (self.signs)
            (self.evidence)
        }
    }

    /// As files that stand alone; `run` says what was run.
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

/// What was run, with more facts behind it.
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

/// What signs mean: only those that the picture has.
pub(crate) fn legend(signs: &[(bool, &str)]) -> Markup {
    let shown = signs.iter().filter(|(is_there, _)| *is_there);
    html! { ul.legend { @for (_, text) in shown { li { (text) } } } }
}

/// A table with these titles; each row with whether it is what is wrong.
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

/// Cells of plain text.
pub(crate) fn cells<const N: usize>(texts: [String; N]) -> [Markup; N] {
    texts.map(|text| html! { (text) })
}

/// `key k3` as the beginning of what is said; a name like `n2` stays as it is.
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
