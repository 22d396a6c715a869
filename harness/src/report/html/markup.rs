//! Serialises markup to text. `maud` escapes HTML syntax; this module also escapes invisible
//! characters, in one place so that no caller can forget to.

use std::borrow::Cow;

use maud::{Html, html};
use squall_checker::escape::printable;

use crate::support::console::formatting::is_inside_number;

/// Returns a `<style>` element. `css` is not escaped and must be trusted.
pub(in crate::report) fn style_element(css: &str) -> Html {
    debug_assert!(!css.contains('<'), "a style sheet of ours holds no markup");
    html! { style { (Html::from_already_escaped(css.to_owned())) } }
}

/// Returns a `<script>` element. `text` is not escaped and must be trusted.
pub(in crate::report) fn script_element(text: &str) -> Html {
    debug_assert!(!text.contains("</"), "a script of ours ends no element");
    html! { script { (Html::from_already_escaped(text.to_owned())) } }
}

/// Returns a non-executable `<script>` element that carries data. `text` must be JSON or ASCII.
pub(in crate::report) fn data_element(id: &str, mime_type: &str, text: &str) -> Html {
    // HTML escapes do not work inside a script and `<` could end it, so use JSON's `\u` escapes.
    let is_plain = |c: char| c.is_ascii() && c != '<' && c != '\u{7f}';
    let text: Cow<'_, str> = if text.chars().all(is_plain) {
        text.into()
    } else {
        let escape = |c: char| -> String {
            if is_plain(c) {
                return c.into();
            }
            c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
        };
        text.chars().map(escape).collect()
    };
    html! { script id=(id) type=(mime_type) { (Html::from_already_escaped(text.into_owned())) } }
}

/// Elements whose text is shown or run exactly as written, backticks included.
const VERBATIM_ELEMENTS: [&str; 4] = ["code", "pre", "script", "style"];

/// Elements that cannot contain a `<code>` element.
const TEXT_ONLY_ELEMENTS: [&str; 2] = ["svg", "title"];

/// Turns each `` `quotation` `` in the text of `markup` into a `<code>` element, so that a message
/// written for the terminal can appear on a page. In SVG and titles, the backticks are dropped.
pub(in crate::report) fn backticks_to_code(markup: Html) -> Html {
    let markup = markup.into_string();
    let mut out = String::with_capacity(markup.len());
    let (mut verbatim_depth, mut text_only_depth) = (0_u32, 0_u32);
    // `<` and `>` occur only in tags, because they are escaped in text and attributes.
    for piece in markup.split_inclusive('>') {
        let (text, tag) = piece.split_at(piece.find('<').unwrap_or(piece.len()));
        match (verbatim_depth, text_only_depth) {
            (0, 0) => push_with_quotations(&mut out, text, ("<code>", "</code>"), join_numbers),
            (0, _) => push_with_quotations(&mut out, text, ("", ""), str::to_owned),
            _ => out.push_str(text),
        }
        out.push_str(tag);
        let name = tag.trim_start_matches(['<', '/']).split([' ', '>']).next().unwrap_or_default();
        let step = if tag.starts_with("</") { -1 } else { 1 };
        if VERBATIM_ELEMENTS.contains(&name) {
            verbatim_depth = verbatim_depth.saturating_add_signed(step);
        } else if TEXT_ONLY_ELEMENTS.contains(&name) {
            text_only_depth = text_only_depth.saturating_add_signed(step);
        }
    }
    Html::from_already_escaped(out)
}

/// Returns `text` without the backticks around its quotations, for attributes and for scripts.
pub(in crate::report) fn strip_backticks(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    push_with_quotations(&mut out, text, ("", ""), str::to_owned);
    out
}

/// Appends `text`, with `open` and `close` in place of the backticks around each quotation. A
/// backtick inside a word or a JSON string is data, and stays. `prose` converts the other text.
fn push_with_quotations(
    out: &mut String,
    text: &str,
    (open, close): (&str, &str),
    prose: fn(&str) -> String,
) {
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('`') {
        let previous = text[..text.len() - after.len() - 1].chars().next_back();
        let begins_word = previous.is_none_or(|it| it.is_whitespace() || "([/=".contains(it));
        // Truncation may have cut off the closing backtick.
        let truncated = || after.find('…').map(|at| after.split_at(at + '…'.len_utf8()));
        out.push_str(&prose(before));
        rest = match split_quotation(after).or_else(truncated).filter(|_| begins_word) {
            Some((quotation, after)) => {
                out.extend([open, quotation, close]);
                after
            }
            None => {
                out.push('`');
                after
            }
        };
    }
    out.push_str(&prose(rest));
}

/// Splits the text after an opening backtick at the closing one. In a command, the backticks inside
/// single quotes are data.
pub(in crate::report) fn split_quotation(text: &str) -> Option<(&str, &str)> {
    let is_outside_quotes =
        |at: &usize| text[..*at].replace("\\'", "").matches('\'').count().is_multiple_of(2);
    let mut ends = text.match_indices('`').map(|(at, _)| at);
    let end = text.starts_with("squall ").then(|| ends.find(is_outside_quotes)).flatten();
    end.map(|at| (&text[..at], &text[at + 1..])).or_else(|| text.split_once('`'))
}

/// Keeps the backticks of `values`, which are a user's text, wherever they appear in `markup`.
pub(crate) fn keep_backticks<'a>(
    markup: Html,
    values: impl IntoIterator<Item = &'a String>,
) -> Html {
    let mut markup = markup.into_string();
    for value in values.into_iter().filter(|value| value.contains('`')) {
        let shown = html! { (printable(value, usize::MAX)) }.into_string();
        markup = markup.replace(&shown, &shown.replace('`', "&#96;"));
    }
    Html::from_already_escaped(markup)
}

/// Returns whether `markup` shows anything.
pub(crate) fn has_content(markup: &Html) -> bool {
    !markup.clone().into_string().is_empty()
}

/// Replaces the spaces inside numbers such as `8 271` with non-breaking ones.
fn join_numbers(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        match character == ' ' && is_inside_number(text, at) {
            true => out.push_str("&nbsp;"),
            false => out.push(character),
        }
    }
    out
}

/// SVG elements that are written self-closing when they are empty.
const SVG_SHAPES: [&str; 6] = ["circle", "line", "path", "polygon", "polyline", "rect"];

/// Serialises `markup` with one element per line and invisible characters escaped as in `\u{202e}`.
pub(in crate::report) fn serialize_markup(markup: Html) -> String {
    let markup = markup.into_string();
    let mut out = String::with_capacity(markup.len() + markup.len() / 16);
    let mut rest = markup.as_str();
    // `><` occurs only between tags, because `>` is escaped in text.
    while let Some(end) = rest.find("><") {
        let tag = &rest[..end];
        rest = &rest[end + 1..];
        out.push_str(&escape_invisible(tag));
        let after_end_tag =
            |name: &&'static str| rest.strip_prefix("</")?.strip_prefix(*name)?.strip_prefix('>');
        if let Some(after) = SVG_SHAPES.iter().find_map(after_end_tag) {
            out.push_str("/>");
            rest = after;
        } else {
            out.push('>');
        }
        if !rest.starts_with("</") {
            out.push('\n');
        }
    }
    out.push_str(&escape_invisible(rest));
    out.push('\n');
    out
}

/// Escapes the characters that are invisible, or that XML forbids.
pub(in crate::report) fn escape_invisible(text: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| matches!(byte, b'\n' | b' '..=b'~');
    if text.bytes().all(is_plain) {
        return Cow::Borrowed(text);
    }
    let lines: Vec<String> = text.split('\n').map(|line| printable(line, usize::MAX)).collect();
    Cow::Owned(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "</script><img src=x onerror='a()'>\"&\u{202e}\u{0}\u{ffff}";

    #[test]
    fn text_never_becomes_markup() {
        let text = serialize_markup(html! { text title=(HOSTILE) { (HOSTILE) } });
        assert_eq!(text.matches('<').count(), 2, "{text}");
        assert_eq!(text.matches('"').count(), 2, "{text}");
        assert!(!text.contains(['\u{202e}', '\u{0}', '\u{ffff}']), "{text}");
        assert!(text.contains(r"\u{202e}\u{0}\u{ffff}"), "{text}");
    }

    #[test]
    fn quotations_become_code_and_data_keeps_its_backticks() {
        let page = html! {
            title { "use `a`" }
            p { "add `--runs <5>` (`x`), not it`s \"`v`\"; see `squall repl…" }
            pre { "echo `date`" }
            svg { text { "no `fsync`" } }
            p { "`last`" }
        };
        assert_eq!(
            backticks_to_code(page).into_string(),
            "<title>use a</title><p>add <code>--runs &lt;5&gt;</code> (<code>x</code>), not it`s \
             &quot;`v`&quot;; see <code>squall repl…</code></p><pre>echo `date`</pre>\
             <svg><text>no fsync</text></svg><p><code>last</code></p>"
        );
    }

    #[test]
    fn a_value_keeps_its_backticks_and_a_number_its_digits() {
        let page = html! { p { "mode=`a` had 8 271 of 1 000 000 in 3 runs; use `--seed 1 200`" } };
        assert_eq!(
            backticks_to_code(keep_backticks(page, [&"`a`".to_owned()])).into_string(),
            "<p>mode=&#96;a&#96; had 8&nbsp;271 of 1&nbsp;000&nbsp;000 in 3 runs; use \
             <code>--seed 1 200</code></p>"
        );
    }

    #[test]
    fn data_cannot_end_its_element() {
        let json = serde_json::to_string(HOSTILE).unwrap();
        let text = serialize_markup(data_element("d", "application/json", &json));
        assert_eq!(text.matches('<').count(), 2, "{text}");
        let inside = text.split_once('>').unwrap().1.rsplit_once("</script>").unwrap().0;
        assert_eq!(serde_json::from_str::<String>(inside).unwrap(), HOSTILE);
    }

    #[test]
    fn elements_stand_on_lines_of_their_own_and_text_stays_together() {
        let tree = html! { g { rect x="1" {} text { "a " b { "b" } } } };
        assert_eq!(serialize_markup(tree), "<g>\n<rect x=\"1\"/>\n<text>a <b>b</b></text></g>\n");
    }
}
