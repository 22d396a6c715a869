//! Handwritten edge cases for histories with ambiguous reads.

use super::parse_history;
use crate::transactions::{IsolationReport, Options};

fn check_levels(lines: &[&str]) -> IsolationReport {
    let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
    IsolationReport::check(&parse_history(&lines), &Options::default()).expect("levels")
}

fn level_holds(lines: &[&str], level: &str) -> Option<bool> {
    check_levels(lines).holds(level.parse().expect("a level"))
}

#[test]
fn the_initial_state_counts_as_a_write_of_its_value() {
    let mut lines = vec![
        r#"0 1-2 ok [["r","x",null]]"#,
        r#"0 3-4 ok [["w","x",5]]"#,
        r#"0 5-6 ok [["w","x",null]]"#,
        r#"0 7-8 ok [["r","x",null]]"#,
    ];
    assert_eq!(level_holds(&lines, "strong-ser"), Some(true));
    // Without the write of null, the last read is stale.
    lines.remove(2);
    assert_eq!(level_holds(&lines, "strong-ser"), Some(false));
    assert_eq!(level_holds(&lines, "ser"), Some(true));
}

#[test]
fn a_failed_append_of_the_same_value_does_not_change_the_anomaly() {
    let lines = [
        r#"0 1-2 ok [["append","y",2]]"#,
        r#"1 3-4 ok [["append","y",1],["r","y",[1]]]"#,
        r#"0 5-6 fail [["append","y",1]]"#,
    ];
    let anomalies = |lines: &[&str]| {
        let report = check_levels(lines);
        Vec::from_iter(report.violations.iter().map(|it| (it.level, it.anomaly)))
    };
    assert_eq!(anomalies(&lines[..2]).len(), 1);
    assert_eq!(anomalies(&lines)[0].1, anomalies(&lines[..2])[0].1);
    assert_eq!(level_holds(&lines, "strong-pl-2"), Some(false));
}

#[test]
fn a_delete_writes_null() {
    for delete in [r#"["delete","x",null]"#, r#"["del","x"]"#, r#"["remove","x"]"#, r#"["d","x"]"#]
    {
        let deleted = format!("0 3-4 ok [{delete}]");
        let nothing = [r#"0 1-2 ok [["w","x",1]]"#, &deleted, r#"0 5-6 ok [["r","x",null]]"#];
        assert_eq!(level_holds(&nothing, "strong-ser"), Some(true), "{delete}");
        let stale = [r#"0 1-2 ok [["w","x",1]]"#, &deleted, r#"0 5-6 ok [["r","x",1]]"#];
        assert_eq!(level_holds(&stale, "strong-ser"), Some(false), "{delete}");
    }
}

#[test]
fn a_delete_starts_a_list_anew() {
    let lines = [
        r#"0 1-2 ok [["delete","x"]]"#,
        r#"0 3-4 ok [["append","x",1]]"#,
        r#"0 5-6 ok [["r","x",[1]]]"#,
        r#"0 7-8 ok [["delete","x"]]"#,
        r#"0 9-10 ok [["append","x",2]]"#,
        r#"0 11-12 ok [["r","x",[2]]]"#,
    ];
    assert_eq!(level_holds(&lines, "strong-ser"), Some(true));
    let kept = [&lines[..5], &[r#"0 11-12 ok [["r","x",[1,2]]]"#]].concat();
    assert_eq!(level_holds(&kept, "strong-ser"), Some(false));
    let undeleted = [&lines[..3], &lines[4..]].concat();
    assert_eq!(level_holds(&undeleted, "strong-ser"), Some(false));
}

/// The number in an increment's response may be either the echoed delta or the new value.
#[test]
fn an_increment_response_is_checked_as_both_delta_and_result() {
    let twice = |requested: &str, responses: [&str; 2]| {
        let line = |times: &str, response: &str| {
            format!(r#"0 {times} ok [["inc","x",{requested}]] [["inc","x",{response}]]"#)
        };
        let (one, other) = (line("1-2", responses[0]), line("3-4", responses[1]));
        let levels = check_levels(&[&one, &other]);
        (levels.holds("strong-ser".parse().expect("a level")), levels.open_because.len())
    };
    assert_eq!(twice("null", ["1", "2"]), (Some(true), 0));
    assert_eq!(twice("null", ["1", "1"]).0, Some(false));
    assert_eq!(twice("1", ["1", "2"]).0, Some(true));
    let (holds, n_reasons) = twice("1", ["1", "1"]);
    assert_eq!((holds, n_reasons > 0), (None, true));
}

#[test]
fn an_unknown_micro_op_leaves_only_its_own_key_undecided() {
    let lines = [
        r#"0 1-2 ok [["frob","x",1]]"#,
        r#"0 3-4 ok [["w","x",1],["w","y",1]]"#,
        r#"0 5-6 ok [["r","x",7],["r","y",1]]"#,
    ];
    let open = check_levels(&lines);
    assert_eq!(open.holds("pl-2".parse().expect("a level")), None);
    assert!(open.open_because[0].contains("`frob` on line 2"), "{:?}", open.open_because);
    let stale = [&lines[..2], &[r#"0 5-6 ok [["r","x",7],["r","y",null]]"#]].concat();
    assert_eq!(level_holds(&stale, "strong-ser"), Some(false));
}

#[test]
fn a_step_without_a_key_may_have_done_anything_but_not_before_it_began() {
    let late = [
        r#"0 1-2 ok [["w","x",1]]"#,
        r#"0 3-4 ok [["r","x",null]]"#,
        r#"0 5-6 ok [["frob"]]"#,
        r#"0 7-8 ok [["r","x",9]]"#,
    ];
    assert_eq!(level_holds(&late, "strong-ser"), Some(false));
    assert_eq!(level_holds(&late, "pl-2"), None);
    let early = [late[2], late[3]];
    assert_eq!(level_holds(&early, "strong-ser"), None);
    let own = [late[2], r#"0 7-8 ok [["w","x",1],["r","x",9]]"#];
    assert_eq!(level_holds(&own, "pl-2"), Some(false));
}

#[test]
fn a_read_of_all_rows_is_a_read_of_all_keys() {
    let lines = [
        r#"0 1-20 ok [["rp","true",null],["w","a",1]] [["rp","true",{}],["w","a",1]]"#,
        r#"1 2-21 ok [["rp","true",null],["w","b",2]] [["rp","true",{}],["w","b",2]]"#,
    ];
    assert_eq!(level_holds(&lines, "ser"), Some(false));
    assert_eq!(level_holds(&lines, "si"), Some(true));
    // Repeatable read allows rows to appear.
    assert_eq!(level_holds(&lines, "rr"), None);
    let one_saw = [
        lines[0],
        r#"1 2-21 ok [["rp","true",null],["w","b",2]] [["rp","true",{"a":1}],["w","b",2]]"#,
    ];
    assert_eq!(level_holds(&one_saw, "strong-ser"), Some(true));
    let other = [
        r#"0 1-20 ok [["rp","odd",null],["w","a",1]] [["rp","odd",{}],["w","a",1]]"#,
        r#"1 2-21 ok [["rp","odd",null],["w","b",2]] [["rp","odd",{}],["w","b",2]]"#,
    ];
    assert_eq!(level_holds(&other, "ser"), None);
}

#[test]
fn reading_two_values_of_a_key_violates_read_atomic_whoever_wrote_them() {
    let writes = [1, 2, 1, 2].map(|value| format!(r#"ok [["w","x",{value}]]"#));
    let mut lines: Vec<String> = (0..)
        .zip(writes)
        .map(|(n, write)| format!("0 {}-{} {write}", 2 * n + 1, 2 * n + 2))
        .collect();
    let mut check_with_reader = |reader: &str| {
        lines.truncate(4);
        lines.push(reader.to_owned());
        check_levels(&lines.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let twice = check_with_reader(r#"1 0-20 ok [["r","x",1],["r","x",2]]"#);
    for (level, expected) in [("strong-rc", true), ("ra", false), ("causal", false), ("ser", false)]
    {
        assert_eq!(twice.holds(level.parse().expect("a level")), Some(expected), "{level}");
    }
    let violation = &twice.violations[0];
    assert_eq!((violation.anomaly, violation.transactions.len()), ("non-repeatable read (P2)", 1));
    assert!(violation.because[0].contains("got 1, then 2"), "{:?}", violation.because);
    assert!(violation.history.contains(r#"["r","x",1],["r","x",2]"#), "{}", violation.history);
    // The reads may differ if the transaction itself changed, or may have changed, the key.
    for (between, expected) in [(r#"["w","x",2]"#, Some(true)), (r#"["frob","x",2]"#, None)] {
        let changed =
            check_with_reader(&format!(r#"1 0-20 ok [["r","x",1],{between},["r","x",2]]"#));
        assert_eq!(changed.holds("ra".parse().expect("a level")), expected, "{between}");
    }
}
