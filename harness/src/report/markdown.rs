//! Escapes text for GitHub Flavored Markdown, so that names and messages never become markup.

use super::markup::split_quotation;
use crate::support::console::formatting::escape_text;

/// Escapes a line for a paragraph, a list item or a table cell. A Squall command in backticks
/// becomes code, and any other backtick stays visible.
pub(crate) fn markdown_text(text: &str, is_in_table: bool) -> String {
    let text = escape_text(text);
    let (mut out, mut rest) = (String::new(), text.as_str());
    while let Some(at) = rest.find("`squall ")
        && let Some((command, after)) = split_quotation(&rest[at + 1..])
    {
        out += &(escape_markup(&rest[..at]) + &markdown_code(command, is_in_table));
        rest = after;
    }
    out + &escape_markup(rest)
}

/// Formats `text` as a code span.
pub(crate) fn markdown_code(text: &str, is_in_table: bool) -> String {
    let text = escape_text(text).replace('|', if is_in_table { "\\|" } else { "|" });
    let longest = text.split(|it| it != '`').map(str::len).max().unwrap_or(0);
    let (fence, space) = ("`".repeat(longest + 1), if longest > 0 { " " } else { "" });
    format!("{fence}{space}{text}{space}{fence}")
}

fn escape_markup(text: &str) -> String {
    let mut out = String::new();
    for (at, character) in text.char_indices() {
        let (before, after) = (&text[..at], &text[at + character.len_utf8()..]);
        let is_markup = match character {
            '\\' | '`' | '*' | '|' | '~' | '$' | '&' => true,
            '_' => {
                !(before.ends_with(char::is_alphanumeric)
                    && after.starts_with(char::is_alphanumeric))
            }
            '(' | '[' | ':' => before.ends_with(']'),
            '#' | '>' | '-' | '+' => before.is_empty(),
            _ => false,
        };
        match character {
            '<' => out.push_str("&lt;"),
            _ if is_markup => out.extend(['\\', character]),
            _ => out.push(character),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_and_a_command_stays_whole() {
        assert_eq!(
            markdown_text("# <b>*a*</b> _b_ write_concern `c` [d](e) | [lost write]", false),
            r"\# &lt;b>\*a\*&lt;/b> \_b\_ write_concern \`c\` [d]\(e) \| [lost write]"
        );
        let line = "run `squall run '--set=a=`x` | y'` again";
        assert_eq!(markdown_text(line, true), r"run `` squall run '--set=a=`x` \| y' `` again");
        assert_eq!(markdown_code("a|b", false), "`a|b`");
    }
}
