//! Finds the shell commands in terminal output, Markdown, JUnit files, JSON and HTML pages.

use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a valid pattern")
}

/// Returns the commands in the file `path`, whose contents are `text`.
pub(super) fn commands_in_file(path: &Path, text: &str) -> Vec<String> {
    static HIDDEN: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"(?s)<script.*?</script>|<style.*?</style>|<title.*?</title>"));
    static CODE: LazyLock<Regex> = LazyLock::new(|| pattern(r"</?(code|kbd)( [^>]*)?>"));
    static SHOW: LazyLock<Regex> = LazyLock::new(|| pattern(r#""show":("(?:[^"\\]|\\.)*")"#));
    static TAG: LazyLock<Regex> = LazyLock::new(|| pattern(r"<[^>]*>"));
    match path.extension().and_then(|extension| extension.to_str()) {
        // The logs of nodes record commands that only work inside the sandbox.
        _ if path.iter().any(|part| part == "nodes") => Vec::new(),
        Some("txt" | "md") => commands_in_text(text),
        // Text stands between tags and in attributes, both of which escape these characters.
        Some("xml") => {
            text.split(['<', '>', '"']).flat_map(|it| commands_in_text(&unescape(it))).collect()
        }
        Some("html") => {
            let visible = HIDDEN.replace_all(text, "");
            let marked = CODE.replace_all(&visible, "`");
            let mut commands = commands_in_text(&unescape(&TAG.replace_all(&marked, "\n")));
            // The page's script completes this command for the selected operation.
            let show = SHOW.captures(text).map(|it| serde_json::from_str::<String>(&it[1]));
            commands.extend(show.map(|show| show.expect("a JSON string") + " --op 1"));
            commands
        }
        Some("json") if path.ends_with("report.json") => {
            let report: Value = serde_json::from_str(text).expect("a report");
            let next = report["next"].as_array().into_iter().flatten();
            next.filter_map(|it| it["command"].as_str()).map(str::to_owned).collect()
        }
        _ => Vec::new(),
    }
}

fn unescape(markup: &str) -> String {
    let entities =
        [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&#39;", "'")];
    let text = entities.iter().fold(markup.to_owned(), |text, (from, to)| text.replace(from, to));
    text.replace("&#10;", "\n").replace("&amp;", "&")
}

/// Returns the commands between backticks, and those that fill the rest of a line. A command that
/// was wrapped keeps its line break.
pub(super) fn commands_in_text(text: &str) -> Vec<String> {
    static QUOTED: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"`((?:squall[ \n]|tail[ \n]|[a-z][^`\n]*\| squall[ \n])[^`]*)`"));
    static BARE: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"(?m)(?:^|: |\$ |  ) *(squall [a-z]+ [^`\n]+)$"));
    let unquoted = QUOTED.replace_all(text, "`");
    let found = QUOTED.captures_iter(text).chain(BARE.captures_iter(&unquoted));
    // A usage line describes a command, and a title such as `squall gate: passed` is not one.
    let is_usage = |command: &String| text.contains(&format!("Usage: {command}"));
    found.map(|it| it[1].trim().to_owned()).filter(|it| !is_usage(it)).collect()
}

#[test]
fn commands_are_found_in_every_kind_of_output() {
    for (file, text) in [
        ("a.txt", "hint: see `--x`, then\n  `squall check 'a&b'`\nUsage: squall check [OPTIONS]"),
        ("a.txt", "  again: squall check 'a&b'\n"),
        ("a.md", "```\nsquall check 'a&b'\n```"),
        ("a.xml", "<failure message=\"run `squall check &apos;a&amp;b&apos;`\"/>"),
        (
            "a.html",
            "<script>`squall no`</script><p><code class=\"x\">squall check 'a&amp;b'</code>",
        ),
        ("report.json", r#"{"next": [{"command": "squall check 'a&b'"}]}"#),
    ] {
        assert_eq!(commands_in_file(Path::new(file), text), ["squall check 'a&b'"], "{file}");
    }
}
