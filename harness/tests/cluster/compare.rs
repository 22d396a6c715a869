//! End-to-end tests of `squall compare` and `squall gate`.

use serde_json::Value;

use crate::common::{Squall, cluster_or_skip, disks_or_skip, exit_code};

fn read_json(squall: &Squall, file: &str) -> Value {
    let text = std::fs::read_to_string(squall.dir().join(file)).expect("the file is there");
    serde_json::from_str(&text).expect("it is JSON")
}

#[test]
fn a_comparison_recommends_the_setting_that_loses_no_writes() {
    let Some(squall) = cluster_or_skip() else { return };
    let args = [
        "compare",
        "quorum --versions coordinator-local",
        "quorum",
        "--profiles",
        "none",
        "--time",
        "1s",
    ];
    let output =
        squall.run(&[&args[..], &["--repetitions", "1", "--seed", "3", "--out", "c"]].concat());
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let mut last = output.stdout.lines().rev().filter(|it| !it.starts_with(' '));
    assert_eq!(last.next(), Some("report: c/compare.html"));
    assert!(last.next().unwrap().starts_with("Use quorum: "), "{}", output.text());
    assert!(output.stdout.lines().count() <= 24, "{}", output.text());
    assert_eq!(output.stdout.contains("debug build"), cfg!(debug_assertions), "{}", output.text());
    let compared = read_json(&squall, "c/compare.json");
    let (wrong, good) = (&compared["cells"][0], &compared["cells"][1]);
    assert_eq!(wrong["runs"][0]["violated"], true);
    assert_eq!((&good["runs"][0]["k"], &good["runs"][0]["stale_reads"]), (&"1".into(), &0.into()));
    let rows = std::fs::read_to_string(squall.dir().join("c/compare.csv")).expect("a table");
    assert_eq!(rows.lines().count(), 3);
    assert!(squall.dir().join("c/compare.html").exists());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_planted_bug_where_theory_allows_no_violation_is_marked() {
    let Some(squall) = disks_or_skip() else { return };
    // The store never syncs its log.
    let options = ["--profiles=all-down", "--time=6s", "--repetitions=1", "--out=c", "--verbose"];
    let output = squall.run(&[&["compare", "quorum --bug Q21", "quorum"], &options[..]].concat());
    assert!(output.stdout.contains("≠ quorum --bug Q21 with "), "{}", output.text());
    assert_eq!(read_json(&squall, "c/compare.json")["cells"][0]["beside"][0]["parts"], true);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn an_upgrade_that_drops_fields_does_not_pass_the_gate() {
    let Some(squall) = cluster_or_skip() else { return };
    let old = squall.copy_program("old-build");
    let length = std::fs::metadata(&old).expect("a copy").len();
    let file = r#"
        squall_gate = 1
        [[check]]
        name = "an upgrade keeps all fields"
        run = "quorum --nodes 3 --faults none --rate 300 --time 6s --upgrade-from old-build --upgrade-variant calm --schema-bug"
        runs = 1
    "#;
    std::fs::write(squall.dir().join("gate.toml"), file).expect("a file");
    let output = squall.run(&["gate", "gate.toml", "--seed", "3", "--out", "g"]);
    assert_eq!(exit_code(&output), 1, "{}", output.text());
    assert_eq!(output.stdout.contains("debug build"), cfg!(debug_assertions), "{}", output.text());
    assert!(output.stderr.contains("run 1 of 1"), "progress: {}", output.text());
    for file in ["gate.txt", "gate.md", "junit.xml"] {
        let text = std::fs::read_to_string(squall.dir().join("g").join(file)).expect("a report");
        assert!(text.contains("expected no violation, found one in 1 of 1 run"), "{text}");
        assert!(text.contains(&format!("version {}", env!("CARGO_PKG_VERSION"))), "{text}");
    }
    assert!(
        output.stdout.contains("no violation with only the old version, found none in 1 run"),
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

#[test]
fn a_gate_names_the_version_and_keeps_the_log_of_a_program_that_does_not_start() {
    let Some(squall) = cluster_or_skip() else { return };
    let dir = squall.dir().join("store");
    std::fs::create_dir(&dir).expect("a folder");
    let store = "port = 8080\nrun = 'sh -c \"echo no licence; exit 1\"'\nversion = 'echo Store 1.2'\n\
                 client = 'cat'\n";
    std::fs::write(dir.join("store.toml"), store).expect("a file");
    let gate = "squall_gate = 1\n[[check]]\nname = 'x'\nrun = 'store/store.toml --faults none'\n";
    std::fs::write(squall.dir().join("gate.toml"), gate).expect("a file");
    let output = squall.run(&["gate", "gate.toml", "--out", "g"]);
    assert_eq!(exit_code(&output), 1, "{}", output.text());
    let check = &read_json(&squall, "g/gate.json")[0];
    let reason = check["reasons"][0].as_str().expect("a reason");
    let start = "expected no violation, found that the program did not start in 2 of 2 runs";
    assert!(reason.starts_with(start) && reason.ends_with("no licence"), "{reason}");
    assert!(output.stdout.contains("Store 1.2"), "{}", output.text());
    let kept = check["examples"][0]["run"].as_str().expect("a kept run");
    assert!(squall.dir().join(kept).join("nodes/n1/log.txt").is_file(), "{kept}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_demo_shows_its_control_as_fully_as_its_find() {
    let Some(squall) = cluster_or_skip() else { return };
    std::fs::create_dir(squall.dir().join("own")).expect("a folder");
    let gate = r#"
        squall_gate = 1
        demo = { about = "Stale reads", source = "here", takes = "10 s" }
        [[check]]
        name = "Broken"
        run = "quorum --versions coordinator-local --workload register --faults none --time 2s"
        expect = "invalid"
        [[check]]
        name = "Sound"
        run = "quorum --workload register --faults none --time 2s"
        runs = 1
    "#;
    std::fs::write(squall.dir().join("own/gate.toml"), gate).expect("a file");
    let output = squall.run(&["demo", "own", "--seed", "3"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    assert!(!output.text().contains("passed"), "{}", output.text());
    let (find, control) = output.stdout.split_once("control: Sound").expect("a control");
    for (part, verdict) in [(find, "\nINVALID"), (control, "\nVALID")] {
        for expected in [verdict, "release: ", "duration: ", " operations"] {
            assert!(part.contains(expected), "{expected}: {}", output.text());
        }
        let folder = part.lines().find_map(|line| line.strip_prefix("  folder: "));
        assert!(squall.dir().join(folder.expect("a folder")).join("report.html").is_file());
    }
}
