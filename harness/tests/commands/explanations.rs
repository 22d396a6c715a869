//! Checks that explanations are true, on histories whose cause is known.

use std::fs;

use serde_json::Value;

use crate::common::{Squall, exit_code};

/// `tests/data/cause_runs.py` recorded these. The fault with the id 0 triggered the bug.
#[test]
fn the_guilty_fault_is_singled_out_in_recorded_runs() {
    let squall = Squall::new();
    let files = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/causes")).unwrap();
    let files: Vec<_> = files.map(|file| file.unwrap().path().display().to_string()).collect();
    assert!(files.len() >= 6);
    for file in files {
        assert_eq!(exit_code(&squall.run(&["check", &file, "--report=r.json"])), 1, "{file}");
        let report: Value =
            serde_json::from_slice(&fs::read(squall.dir().join("r.json")).unwrap()).unwrap();
        assert_eq!(report["cause"]["likely_fault"]["id"], 0, "{file}: {}", report["cause"]);
    }
}

#[test]
fn times_and_real_time_levels_come_from_the_file() {
    let squall = Squall::new();
    let check = |text: &str, option: &str| {
        fs::write(squall.dir().join("h"), text).unwrap();
        squall.run(&["check", "h", option]).stdout
    };
    let line = |f, value, time| {
        format!(r#"{{"process":0,"f":"{f}","key":"x","value":{value},"time":{time}}}"#)
    };
    let stale = [line("write", 1, 100), line("write", 2, 110), line("read", 1, 120)].join("\n");
    let text = check(&stale, "--fields=end=time");
    assert!(text.contains("writing 2 at 0.000000110 s") && text.contains("unrecorded"), "{text}");
    let text = check("r(0,0,1,1)\nw(0,4,1,1)\nr(0,4,1,2)\n", "--level=si");
    assert!(text.contains("(session-ser)") && !text.contains("strong-"), "{text}");
}

#[test]
fn an_sql_counterexample_has_only_the_transactions_that_it_needs() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/eight-transactions.jsonl");
    let text = Squall::new().run(&["check", file, "--level=ser"]).stdout;
    assert!(
        text.contains("T1 is shown because") && text.contains("T3 (") && !text.contains("T4"),
        "{text}"
    );
}
