//! Splits commands and scripts into the words that may name a file.
//!
//! The rules are a shell's, applied leniently, so that they also find the string literals of other
//! languages. A shell lexer would reject such text, and would not split at operators.

use std::sync::LazyLock;

use regex::Regex;

/// The variable that holds the directory of the cluster file.
pub(super) const FILES: &str = "$FILES";

/// The characters that end a word, besides white space.
const OPERATORS: &str = ";&|<>()`";

/// Compiles a regular expression that is part of this program.
fn built_in_regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// Returns the words of `text` without their quotes, and with `${FILES}` spelled `$FILES`. Comments
/// and the targets of output redirections are left out.
pub(super) fn split_words(text: &str) -> Vec<String> {
    static BRACED: LazyLock<Regex> = LazyLock::new(|| built_in_regex(r"\$\{FILES([:?%-][^}]*)?\}"));
    let text = BRACED.replace_all(text, regex::NoExpand(FILES));
    let (mut words, mut word) = (Vec::new(), String::new());
    let (mut quote, mut is_output, mut previous) = (None, false, ' ');
    let mut chars = text.chars().chain(['\n']).peekable();
    while let Some(char) = chars.next() {
        match (quote, char) {
            (Some(end), _) if char == end => quote = None,
            (None | Some('"'), '\\') => word.extend(chars.next().filter(|next| *next != '\n')),
            (Some(_), _) => word.push(char),
            (None, '\'' | '"') => quote = Some(char),
            (None, '#') if word.is_empty() => {
                while chars.next_if(|next| *next != '\n').is_some() {}
            }
            (None, _) if char.is_whitespace() || OPERATORS.contains(char) => {
                if !word.is_empty() {
                    let word = std::mem::take(&mut word);
                    words.extend((!std::mem::take(&mut is_output)).then_some(word));
                }
                // `=>` and `->` are operators of other languages.
                is_output |= char == '>' && !"=-".contains(previous);
            }
            (None, _) => word.push(char),
        }
        previous = char;
    }
    // A quote was not closed.
    words.extend((!word.is_empty()).then(|| word.trim_end().to_owned()));
    words
}

/// Returns whether `word` may be a command of its own, like the argument of `sh -c`.
pub(super) fn is_compound(word: &str) -> bool {
    word.contains(|char: char| char.is_whitespace() || OPERATORS.contains(char))
}

/// Returns the parts of a word such as `--config=a.conf`, `lib:vendor` or `["a.json"]`.
pub(super) fn split_list(word: &str) -> impl Iterator<Item = &str> {
    word.split([':', ',', '=', '@', '[', ']', '+']).filter(|part| !part.is_empty())
}

/// Returns the lines of a script that are code, without comment lines and docstrings.
pub(super) fn code_lines(script: &str) -> Vec<String> {
    static BLOCK: LazyLock<Regex> =
        LazyLock::new(|| built_in_regex(r#"(?ms)^[ \t]*(""".*?"""|'''.*?'''|/\*[ *\n].*?\*/)"#));
    let code = BLOCK.replace_all(script, "");
    let is_code = |line: &&str| !["#", "//"].iter().any(|start| line.starts_with(start));
    code.lines().map(str::trim).filter(is_code).map(str::to_owned).collect()
}

/// Returns the modules that `code` imports or runs with `-m`, as paths without an extension.
/// `import a.b` yields `a` and `a/b`.
pub(super) fn imported_modules(code: &str) -> Vec<String> {
    static IMPORT: LazyLock<Regex> = LazyLock::new(|| {
        built_in_regex(concat!(
            r#"(?m)(?:^|[ ;:"'])(?:from +([0-9A-Za-z_.]+) +)?import +(\([^)]*|[0-9A-Za-z_., *]+)"#,
            r#"|(?: -m +|(?:require(?:_relative)?|import_module)[ (]+["'])([0-9A-Za-z_./]+)"#,
        ))
    });
    let mut modules = Vec::new();
    for found in IMPORT.captures_iter(code) {
        let group = |number| found.get(number).map_or("", |it| it.as_str());
        let package = group(1).trim_start_matches('.');
        let up = "../".repeat((group(1).len() - package.len()).saturating_sub(1));
        let names = group(2).trim_start_matches('(').split(',').chain([group(3)]);
        for name in names.filter_map(|name| name.split_whitespace().next()) {
            let mut path = up.clone();
            for part in package.split('.').chain(name.split('.')).filter(|it| !it.is_empty()) {
                modules.push(format!("{path}{part}"));
                path = format!("{path}{part}/");
            }
        }
    }
    modules
}

/// Returns a regular expression for a file name with variables or wildcards, such as `$NODE.conf`.
/// Returns `None` for a plain name.
pub(super) fn name_pattern(name: &str) -> Option<Regex> {
    if !WILDCARD.is_match(name) {
        return None;
    }
    let (mut pattern, mut copied) = ("^".to_owned(), 0);
    for wildcard in WILDCARD.find_iter(name) {
        pattern += &regex::escape(&name[copied..wildcard.start()]);
        pattern += match wildcard.as_str() {
            "$NODE" | "${NODE}" => "n[0-9]+",
            "$ID" | "${ID}" | "$N" | "${N}" => "[0-9]+",
            _ => ".*",
        };
        copied = wildcard.end();
    }
    Regex::new(&format!("{pattern}{}$", regex::escape(&name[copied..]))).ok()
}

/// Returns whether `path` has a wildcard, or a variable that does not stand for a node.
pub(super) fn has_wildcard(path: &str) -> bool {
    WILDCARD.find_iter(path).any(|it| !NODE_VARIABLES.contains(&it.as_str()))
}

/// Returns whether `path` would match files of any name, like `*` or `$1`.
pub(super) fn matches_any_name(path: &str) -> bool {
    let is_per_node = WILDCARD.find_iter(path).any(|it| NODE_VARIABLES.contains(&it.as_str()));
    !is_per_node && !WILDCARD.replace_all(path, "").contains(char::is_alphanumeric)
}

const NODE_VARIABLES: [&str; 4] = ["$NODE", "${NODE}", "$ID", "${ID}"];

static WILDCARD: LazyLock<Regex> =
    LazyLock::new(|| built_in_regex(r"\$\{[^}]*\}|\$[0-9A-Za-z_]*|[*?]|\[[^\]]*\]"));
