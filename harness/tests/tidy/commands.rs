//! Checks that suggested `squall` commands are built with `SquallCommand`. A formatted string does
//! not quote its values, and a placeholder cannot be pasted.

use super::{find_files, read, relative_path, workspace_root};

/// Returns the commands in the strings of `source` that have a formatted value or a placeholder.
fn hand_formatted_commands(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().map(str::trim).filter(|line| !line.starts_with("//"));
    let code = lines.collect::<Vec<_>>().join("\n").replace("\\\n", "");
    // Help texts describe commands instead of suggesting them.
    let code = code.lines().filter(|line| !line.contains("_help = "));
    let is_variable = |word: &str| {
        let stem = word.split('.').next().unwrap_or_default();
        word.contains('{') || ["DIR", "FILE", "RUN"].contains(&stem)
    };
    let commands = code.flat_map(|line| line.split(['"', '`']).skip(1));
    let commands = commands.filter_map(|text| Some(&text[text.find("squall ")?..]));
    let is_command = |text: &&str| text.split(' ').nth(1).is_some_and(|it| !it.starts_with('{'));
    commands
        .filter(is_command)
        .filter(|it| it.split(' ').any(is_variable))
        .map(Into::into)
        .collect()
}

#[test]
fn suggested_commands_are_not_formatted_by_hand() {
    let mut problems = Vec::new();
    for path in find_files(&workspace_root().join("harness/src"), "rs") {
        let name = relative_path(&path);
        if !name.contains("/tests") {
            let found = hand_formatted_commands(&read(&path));
            problems.extend(found.iter().map(|it| format!("{name}: use `SquallCommand`: {it}")));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn finds_a_formatted_command_and_a_placeholder() {
    let source = "// `squall check {no}`\nf(\"see `squall list faults`, {x}\");\n\
        f(\"try `squall replay \\\n   {run}`\", \"`squall run FILE.toml`\");";
    assert_eq!(hand_formatted_commands(source), ["squall replay {run}", "squall run FILE.toml"]);
}
