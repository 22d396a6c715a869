//! Checks that rules, reports and campaigns read a run's record through the types of
//! `checker/record`, and never take its JSON apart.

use super::{find_files, read, relative_path, workspace_root};

const READERS: &[&str] = &["checker/src/check", "harness/src/report", "harness/src/jobs"];

/// The paths among the readers that handle JSON which is not the record of a run.
const OTHER_JSON: &[&str] = &[
    // Other tools' histories.
    "harness/src/jobs/replay/translate",
    // The files of jobs.
    "harness/src/report/serve/jobs.rs",
    // Documents that are being written.
    "harness/src/jobs/compare/report/mod.rs",
];

/// The ways to the JSON that the record keeps for writing it back.
const RAW_ACCESS: &[&str] = &[".event.value", ".as_json()", ".parsed(", ".pointer("];

/// Returns whether `line` gets the JSON of the record, or indexes a value by a field's name.
fn takes_json_apart(line: &str) -> bool {
    let ends_value = |c: char| c.is_alphanumeric() || "_])?".contains(c);
    let indexes = line.match_indices("[\"").any(|(at, _)| line[..at].ends_with(ends_value));
    indexes || RAW_ACCESS.iter().any(|access| line.contains(access))
}

#[test]
fn readers_of_a_run_do_not_index_its_json() {
    let mut problems = Vec::new();
    for path in READERS.iter().flat_map(|dir| find_files(&workspace_root().join(dir), "rs")) {
        let name = relative_path(&path);
        let is_test = name.contains("/tests/") || name.ends_with("tests.rs");
        if is_test || OTHER_JSON.iter().any(|other| name.starts_with(other)) {
            continue;
        }
        let text = read(&path);
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (number, line) in (1..).zip(product.lines()) {
            if !line.trim_start().starts_with("//") && takes_json_apart(line) {
                problems.push(format!("{name}:{number}: use or add a type of checker/record"));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn indexing_is_told_apart_from_an_array() {
    for line in [r#"probe["ok"]"#, r#"x.as_ref()?["says"]"#, "mark.event.value.clone()"] {
        assert!(takes_json_apart(line), "{line}");
    }
    for line in [r#"["kill", "pause"].contains(kind)"#, r#"vec!["a"]"#, r#"f(&["a"])"#] {
        assert!(!takes_json_apart(line), "{line}");
    }
}
