//! Finds the paths by which a Rust source file refers to other parts of its crate.
//!
//! A small lexer drops comments, literals and test-only items. Every remaining path that starts
//! with `crate`, `self` or `super` is then made absolute, whether it appears in a `use` declaration
//! or in other code. Method calls contain no path, so this module does not see them.

const TEST_ATTRIBUTE: [&str; 7] = ["#", "[", "cfg", "(", "test", ")", "]"];

/// One reference to an item of the same crate. A `use` group yields one reference per item.
pub(super) struct PathReference<'a> {
    /// The path of the item, from the crate root.
    pub(super) target: Vec<&'a str>,
    /// For a `use` declaration, the path that the declaration gives to the item.
    pub(super) alias: Option<Vec<&'a str>>,
}

/// Returns the references in `source`, which is the text of the module with the path `module`.
pub(super) fn references<'a>(module: &[&'a str], source: &'a str) -> Vec<PathReference<'a>> {
    let tokens = non_test_tokens(source);
    let mut found = Vec::new();
    // One entry per open brace, with the name of the inline module that the brace begins, if any.
    let mut braces: Vec<Option<&str>> = Vec::new();
    let mut position = 0;
    while position < tokens.len() {
        let (before, rest) = tokens.split_at(position);
        let is_use = before.ends_with(&["use"]);
        position += 1;
        match rest {
            ["{", ..] => braces.push(match before {
                [.., "mod", name] => Some(name),
                _ => None,
            }),
            ["}", ..] => drop(braces.pop()),
            // Any path in a `use` at the crate root may start with the name of a module.
            [first, "::", ..]
                if matches!(*first, "crate" | "self" | "super") || is_use && module.is_empty() =>
            {
                let scope: Vec<&str> =
                    module.iter().chain(braces.iter().flatten()).copied().collect();
                let mut items = Vec::new();
                position += parse_use_tree(rest, scope.clone(), &mut items) - 1;
                found.extend(items.into_iter().map(|(target, name)| PathReference {
                    target,
                    alias: is_use.then(|| [&scope[..], &[name]].concat()),
                }));
            }
            _ => {}
        }
    }
    found
}

/// Parses the path or `use` tree at the start of `tokens`, relative to `path`. Appends the absolute
/// path and the local name of each item to `items`, and returns the number of tokens consumed.
fn parse_use_tree<'a>(
    tokens: &[&'a str],
    mut path: Vec<&'a str>,
    items: &mut Vec<(Vec<&'a str>, &'a str)>,
) -> usize {
    let mut position = 0;
    loop {
        match tokens[position] {
            "{" => {
                position += 1;
                while tokens[position] != "}" {
                    position += parse_use_tree(&tokens[position..], path.clone(), items);
                    position += usize::from(tokens[position] == ",");
                }
                return position + 1;
            }
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            "self" => {}
            segment => path.push(segment),
        }
        position += 1;
        if tokens.get(position) != Some(&"::") {
            break;
        }
        position += 1;
    }
    let (name, length) = match tokens[position..] {
        ["as", name, ..] => (name, position + 2),
        _ => (path.last().copied().unwrap_or("crate"), position),
    };
    items.push((path, name));
    length
}

/// Returns the tokens of `source` without comments, literals and `#[cfg(test)]` items.
pub(super) fn non_test_tokens(source: &str) -> Vec<&str> {
    let tokens = tokenize(source);
    let (mut kept, mut rest) = (Vec::new(), &tokens[..]);
    while let Some((first, tail)) = rest.split_first() {
        rest = match rest.strip_prefix(&TEST_ATTRIBUTE[..]) {
            Some(item) => &item[item_length(item)..],
            None => {
                kept.push(*first);
                tail
            }
        };
    }
    kept
}

/// Returns the number of tokens in the item, field or statement at the start of `tokens`.
fn item_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        match (*token, depth) {
            (";" | ",", 0) | ("}", 1) => return index + 1,
            (")" | "]" | "}", 0) => return index,
            (")" | "]" | "}", _) => depth -= 1,
            ("(" | "[" | "{", _) => depth += 1,
            _ => {}
        }
    }
    tokens.len()
}

/// Splits `source` into words, `::` and single punctuation characters.
fn tokenize(source: &str) -> Vec<&str> {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';
    let (mut tokens, mut rest) = (Vec::new(), source.trim_start());
    while let Some(first) = rest.chars().next() {
        rest = skip_comment_or_literal(rest).unwrap_or_else(|| {
            let length = match first {
                ':' if rest.starts_with("::") => 2,
                _ if is_word(first) => rest.find(|next| !is_word(next)).unwrap_or(rest.len()),
                _ => first.len_utf8(),
            };
            tokens.push(&rest[..length]);
            &rest[length..]
        });
        rest = rest.trim_start();
    }
    tokens
}

/// If `text` starts with a comment, a string or a character literal, returns the text after it.
fn skip_comment_or_literal(text: &str) -> Option<&str> {
    fn after<'a>(text: &'a str, end: &str) -> &'a str {
        text.split_once(end).map_or("", |(_, rest)| rest)
    }
    if let Some(comment) = text.strip_prefix("//") {
        return Some(after(comment, "\n"));
    }
    if let Some(comment) = text.strip_prefix("/*") {
        return Some(after(comment, "*/"));
    }
    if let Some(raw) = ["r", "br", "cr"].iter().find_map(|prefix| text.strip_prefix(prefix)) {
        let (hashes, quoted) = raw.split_at(raw.find(|character| character != '#')?);
        return Some(after(quoted.strip_prefix('"')?, &format!("\"{hashes}")));
    }
    let mut characters = text.chars();
    let quote = characters.next().filter(|first| matches!(first, '"' | '\''))?;
    let is_lifetime =
        quote == '\'' && !text.starts_with("'\\") && text.chars().nth(2) != Some('\'');
    if is_lifetime {
        return None;
    }
    loop {
        match characters.next()? {
            '\\' => drop(characters.next()),
            character if character == quote => return Some(characters.as_str()),
            _ => {}
        }
    }
}
