//! Tests clusters of Raft cores with scripts that include their expected output (`scripts/*.txt`,
//! modelled on etcd-io/raft's `testdata`). Randomised fault testing needs the checker and is in
//! `harness/src/run/sim`.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod cluster;
mod limits;
mod script;

use std::fs;
use std::path::Path;

/// Runs every script. With `REGENERATE_SCRIPTS=1`, rewrites the expected output instead of
/// comparing.
#[test]
fn every_script_gives_the_expected_output() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/raft/scripts");
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() >= 12, "the scripts are there");
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let output = script::run(&text);
        if std::env::var_os("REGENERATE_SCRIPTS").is_some() {
            fs::write(&path, output).unwrap();
        } else if output != text {
            let line_index =
                output.lines().zip(text.lines()).position(|(found, expected)| found != expected);
            let line_index = line_index.unwrap_or(output.lines().count().min(text.lines().count()));
            let line = |text: &str| text.lines().nth(line_index).unwrap_or("(end)").to_owned();
            panic!(
                "{}:{}: expected `{}`, found `{}`; see the whole difference with REGENERATE_SCRIPTS=1 and git diff",
                path.display(),
                line_index + 1,
                line(&text),
                line(&output)
            );
        }
    }
}
