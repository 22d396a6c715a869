//! End-to-end tests of `squall compare` and `squall gate`.

use serde_json::Value;

use crate::common::{Squall, exit_code, sandbox_or_skip};

fn read_json(squall: &Squall, file: &str) -> Value {
    let text = std::fs::read_to_string(squall.dir().join(file)).expect("the file is there");
    serde_json::from_str(&text).expect("it is JSON")
}

#[test]
fn a_planted_bug_where_theory_allows_no_violation_is_marked() {
    let Some(squall) = sandbox_or_skip() else { return };
    let args = ["compare", "quorum --bug Q07", "quorum", "--profiles", "none", "--time", "2s"];
    let output =
        squall.run(&[&args[..], &["--repetitions", "1", "--seed", "3", "--out", "c"]].concat());
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    assert!(output.stdout.starts_with("Use quorum: "), "{}", output.text());
    assert!(
        output.stdout.contains("≠ quorum --bug Q07 with faults none: theory"),
        "{}",
        output.text()
    );
    assert_eq!(output.stdout.contains("debug build"), cfg!(debug_assertions), "{}", output.text());
    let compared = read_json(&squall, "c/compare.json");
    let (wrong, good) = (&compared["cells"][0], &compared["cells"][1]);
    assert_eq!(wrong["beside"][0]["parts"], true);
    assert_eq!((&good["runs"][0]["k"], &good["runs"][0]["stale_reads"]), (&"1".into(), &0.into()));
    let rows = std::fs::read_to_string(squall.dir().join("c/compare.csv")).expect("a table");
    assert_eq!(rows.lines().count(), 3);
    assert!(squall.dir().join("c/compare.html").exists());
}

#[test]
fn an_upgrade_that_drops_fields_does_not_pass_the_gate() {
    let Some(squall) = sandbox_or_skip() else { return };
    let old = squall.copy_program("old-build");
    let length = std::fs::metadata(&old).expect("a copy").len();
    let file = r#"
        squall_gate = 1
        [[check]]
        name = "an upgrade keeps all fields"
        run = "quorum --nodes 3 --faults none --rate 300 --time 6s --upgrade-from old-build --schema-bug"
        runs = 1
    "#;
    std::fs::write(squall.dir().join("gate.toml"), file).expect("a file");
    let output = squall.run(&["gate", "gate.toml", "--seed", "3", "--out", "g"]);
    assert_eq!(exit_code(&output), 1, "{}", output.text());
    assert_eq!(output.stdout.contains("debug build"), cfg!(debug_assertions), "{}", output.text());
    assert!(output.stdout.contains("1 of 1 run had a violation"), "{}", output.text());
    assert!(
        output.stdout.contains("control runs with only the old version: no violation in 1 run"),
        "{}",
        output.text()
    );
    assert!(
        ["gate.md", "gate.html", "junit.xml"].iter().all(|it| squall
            .dir()
            .join("g")
            .join(it)
            .exists())
    );
    // The control run names this file twice, as the old and the new build, and must leave it
    // intact.
    assert_eq!(std::fs::metadata(&old).expect("it stays").len(), length);
}
