//! Checks that no code can excuse or withdraw a violation without saying so in the design notes.

use squall_checker::note::ExcuseKind;

use super::{find_files, read, relative_path, workspace_root};

const DESIGN_NOTE: &str = "checker/docs/verdicts.md";

/// Returns the path and the text of each Rust file below `dir`.
fn sources(dir: &str) -> Vec<(String, String)> {
    let files = find_files(&workspace_root().join(dir), "rs");
    files.iter().map(|path| (relative_path(path), read(path))).collect()
}

/// Returns the lines of product code below `dir`, without white space, each with its file.
fn product_code(dir: &str) -> Vec<(String, String)> {
    let mut files = sources(dir);
    files.retain(|(path, text)| !path.contains("tests") && !text.starts_with("//! Tests"));
    for (_, text) in &mut files {
        text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
        text.retain(|character| !character.is_whitespace());
    }
    files
}

#[test]
fn every_excuse_has_a_row_with_its_reason_and_a_test() {
    let note = read(&workspace_root().join(DESIGN_NOTE));
    let code = [sources("checker"), sources("harness")].concat();
    for kind in ExcuseKind::ALL {
        let start = format!("| `{kind:?}` |");
        let row = note.lines().find(|line| line.starts_with(&start));
        let row = row.unwrap_or_else(|| panic!("{DESIGN_NOTE} has no row for {kind:?}"));
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        assert_eq!(cells[3], kind.reason().to_string(), "{row}");
        let test = format!("fn {}()", cells[4].trim_matches('`'));
        assert!(code.iter().any(|(_, text)| text.contains(&test)), "no such test: {row}");
    }
}

#[test]
fn only_the_result_of_a_check_sets_its_verdict() {
    for (path, code) in product_code("checker/src/check") {
        let assigns = code.split(".verdict=").skip(1).any(|rest| !rest.starts_with(['=', '>']));
        assert!(!assigns || path.ends_with("check/result.rs"), "{path} assigns a verdict");
    }
}

#[test]
fn no_rule_or_report_searches_a_message_or_a_note() {
    let dirs = ["checker/src/check", "checker/src/feeds", "harness/src/report", "harness/src/jobs"];
    for (path, code) in dirs.into_iter().flat_map(product_code) {
        for text in ["message", "note", "remedy", "headline"] {
            for search in ["contains", "starts_with", "ends_with", "split_once", "strip_prefix"] {
                let call = format!(".{text}.{search}(");
                assert!(!code.contains(&call), "{path} has `{call}`; give the finding a detail");
            }
        }
    }
}
