//! Keeps paths with spaces whole in the shell commands of a cluster file.
//!
//! A file is written in one directory and run in others, so `python3 $FILES/store.py` must work
//! wherever it is. Commands are unchanged unless one of Squall's paths needs quotes.

/// The variables that Squall sets to a path.
const PATH_VARIABLES: [&str; 8] =
    ["FILES", "HISTORY", "HOME", "PROGRAM", "PWD", "SHARED", "SQUALL_ASSERTIONS", "TLS"];

/// Quotes each use in `line` of a path that the shell would split or take for a pattern.
pub(crate) fn quote_paths(line: &str, value_of: impl Fn(&str) -> Option<String>) -> String {
    let is_special = |it: char| it.is_whitespace() || "*?[".contains(it);
    let mut names = PATH_VARIABLES.to_vec();
    names.retain(|name| value_of(name).is_some_and(|path| path.contains(is_special)));
    quote_variables(line, &names)
}

/// Makes each use in `line` of the variables `names` one word, except between single quotes.
pub(crate) fn quote_variables(line: &str, names: &[&str]) -> String {
    let (mut quoted, mut rest, mut in_double_quotes) = (String::new(), line, false);
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        let is_name = |it: char| it.is_ascii_alphanumeric() || it == '_';
        let used = names.iter().filter(|_| first == '$').find_map(|name| {
            let bare = after.strip_prefix(name).filter(|tail| !tail.starts_with(is_name));
            Some((name, bare.or(after.strip_prefix(&format!("{{{name}}}")))?))
        });
        if let Some((name, tail)) = used {
            // This form is one word both inside and outside double quotes and here-documents.
            quoted += &format!("${{{name}+\"${name}\"}}");
            rest = tail;
            continue;
        }
        in_double_quotes ^= first == '"';
        let starts_word = quoted.chars().last().is_none_or(char::is_whitespace);
        let n_literal = match first {
            '\\' => after.chars().next().map_or(0, char::len_utf8),
            '\'' if !in_double_quotes => after.find('\'').map_or(0, |end| end + 1),
            '#' if !in_double_quotes && starts_word => after.find('\n').unwrap_or(0),
            _ => 0,
        };
        quoted.push(first);
        quoted += &after[..n_literal];
        rest = &after[n_literal..];
    }
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_one_word_in_every_context() {
        let dir = "/it's a \"b\" *";
        for (line, expected) in [
            ("p $FILES/x --d=${FILES}", "[D/x][--d=D]"),
            ("p \"$FILES/x\" \"$FILES\"/y \"it's $FILES\"", "[D/x][D/y][it's D]"),
            ("p '$FILES' \\$FILES $FILES_X $MORE", "[$FILES][$FILES][1][2]"),
            ("# don't\np \"$(p $FILES)\" # it's\n", "[[D]]"),
            ("cat <<END\n$FILES \"$FILES\"\nEND", "D \"D\"\n"),
        ] {
            let line = quote_paths(line, |name| (name == "FILES").then(|| dir.into()));
            let script = format!("p() {{ printf '[%s]' \"$@\"; }}\n{line}");
            let mut shell = std::process::Command::new("/bin/sh");
            let output =
                shell.args(["-c", &script]).envs([("FILES", dir), ("MORE", "1 2")]).output();
            let output = String::from_utf8(output.unwrap().stdout).unwrap();
            assert_eq!(output, expected.replace('D', dir), "{line}");
        }
        assert_eq!(quote_paths("x $FILES/y", |_| Some("/plain".into())), "x $FILES/y");
    }
}
