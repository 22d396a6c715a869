//! Parses `.env` files as Docker Compose does. The dotenv crates follow other dialects.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::LazyLock;

use regex::{Captures, Regex};

const BYTES_MAX: u64 = 16 << 20;

/// An escape in double quotes, such as `\n` or the octal `\0101`.
static ESCAPE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"\\([abtnvfr$"\\]|0[0-3][0-7]{2})"#).expect("the pattern is valid")
});

/// A name, and then nothing, or a value in single quotes, in double quotes or without quotes.
static ENTRY: LazyLock<Regex> = LazyLock::new(|| {
    let value = r#"'((?s:[^'\\]|\\.)*)'|"((?s:[^"\\]|\\.)*)"|(.*)"#;
    Regex::new(&format!(
        r"(?mR)^[ \t]*(?:export[ \t]+)?([^ \t\r\n#=:]+)[ \t]*(?:$|[=:][ \t]*(?:{value}))"
    ))
    .expect("the pattern is valid")
});

/// `$$`, `$NAME`, or `${NAME}` with an optional operator and its text, which may have variables.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    let (name, text) = ("([A-Za-z_][A-Za-z0-9_]*)", r"((?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*\})*)");
    Regex::new(&format!(r"\$(?:\$|{name}|\{{{name}(?:(:?[-+?]){text})?\}})"))
        .expect("the pattern is valid")
});

/// Returns the variables in the file at `path`, or none if it cannot be read. Values may refer to
/// the environment, to `project` and to earlier lines, unless the file `is_raw`.
pub(crate) fn read(
    path: &Path,
    is_raw: bool,
    project: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut bytes = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
    let text = String::from_utf8_lossy(&bytes);
    let text = text.trim_start_matches('\u{feff}');
    if is_raw {
        let entries = text.lines().filter_map(|line| line.trim_start().split_once('='));
        return entries.map(|(name, value)| (name.into(), value.into())).collect();
    }
    let mut all = BTreeMap::new();
    for entry in ENTRY.captures_iter(text) {
        let look_up =
            |name: &str| std::env::var(name).ok().or(project.get(name).or(all.get(name)).cloned());
        let value = match [2, 3, 4].map(|group| entry.get(group).map(|it| it.as_str())) {
            [Some(text), ..] => Some(text.replace(r"\'", "'")),
            [_, Some(text), _] => interpolate(&unescape(text), &look_up),
            [.., Some(text)] => {
                text.split(" #").next().and_then(|it| interpolate(it.trim_end(), &look_up))
            }
            _ => look_up(&entry[1]),
        };
        all.extend(value.map(|value| (entry[1].to_owned(), value)));
    }
    all
}

fn unescape(text: &str) -> String {
    let replace = |found: &Captures<'_>| match &found[1] {
        "$" => "$$".to_owned(),
        same @ ("\"" | "\\") => same.to_owned(),
        code => {
            // These letters stand for the control characters from 7 on.
            let named = "abtnvfr".find(code).map(|position| position as u8 + 7);
            char::from(named.or(u8::from_str_radix(code, 8).ok()).unwrap_or_default()).to_string()
        }
    };
    ESCAPE.replace_all(text, replace).into_owned()
}

fn interpolate(text: &str, look_up: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    // `${X:?why}` demands a value.
    let mut is_complete = true;
    let replace = |found: &Captures<'_>| {
        let Some(name) = found.get(1).or(found.get(2)) else { return "$".to_owned() };
        let operator = found.get(3).map_or("", |it| it.as_str());
        let value =
            look_up(name.as_str()).filter(|it| !it.is_empty() || !operator.starts_with(':'));
        let replacement = match (operator.trim_start_matches(':'), value) {
            ("-", None) | ("+", Some(_)) => interpolate(&found[4], look_up),
            ("?", None) => None,
            (_, value) => Some(value.unwrap_or_default()),
        };
        is_complete &= replacement.is_some();
        replacement.unwrap_or_default()
    };
    let text = VARIABLE.replace_all(text, replace).into_owned();
    is_complete.then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are those of `docker compose config`, version 5.5.1.
    #[test]
    fn values_are_read_as_compose_reads_them() {
        let project = BTreeMap::from([("SQ_P".into(), "p$q".into())]);
        let file = tempfile::NamedTempFile::new().unwrap();
        for (line, expected) in [
            (r#"export A="x\n\"y\" \$z $SQ_P \q \\" # c"#, "x\n\"y\" $z p$q \\q \\"),
            (r"A='lit $SQ_P \' \n'", r"lit $SQ_P ' \n"),
            ("\u{feff}A = un quoted#1 # comment\r\n#A=2\r\n", "un quoted#1"),
            ("A=1\nA: colon", "colon"),
            ("A=\nB=1", ""),
            ("SQ_E=\nA=${SQ_E:-${SQ_P}x}${SQ_E-no}${SQ_P:+yes}$SQ_UNSET", "p$qxyes"),
            ("A=\"two\nA=lines\"", "two\nA=lines"),
            (r"A=back\slash\n $ 5$$", r"back\slash\n $ 5$"),
        ] {
            std::fs::write(&file, line).unwrap();
            assert_eq!(read(file.path(), false, &project)["A"], expected, "{line}");
        }
        assert_eq!(read(file.path(), true, &project)["A"], r"back\slash\n $ 5$$");
    }
}
