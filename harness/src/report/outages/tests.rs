//! Tests of outage detection on small histories.

use serde_json::{Value, json};

use super::*;

/// An operation as `(f, outcome, invocation_ms, completion_ms)`. The outcome is `ok`, `info` or the
/// error kind of a failure, and may name the node, as in `ok@n1`.
type OutageTestOperation = (&'static str, &'static str, u64, u64);

fn find_outages(rows: &[OutageTestOperation]) -> Outages {
    find_outages_after(None, rows)
}

fn find_outages_after(header: Option<serde_json::Value>, rows: &[OutageTestOperation]) -> Outages {
    let mut lines = Vec::from_iter(header.map(|it| (0, it)));
    for (index, &(f, outcome, from_ms, to_ms)) in rows.iter().enumerate() {
        // Process 0 acquires the lock, so it must also be the process that releases it.
        let process = if f == "release" { 0 } else { index };
        let value = if f == "cas" { json!([1, 2]) } else { json!(index) };
        let (outcome, node) =
            outcome.split_once('@').map_or((outcome, None), |it| (it.0, Some(it.1)));
        let kind = if ["ok", "info"].contains(&outcome) { outcome } else { "fail" };
        let line = |kind: &str, ms: u64| json!({"time": ms * NS_PER_MS, "type": kind, "process": process, "f": f, "key": "k", "value": value, "node": node});
        let mut completion = line(kind, to_ms);
        if kind == "fail" {
            completion["error"] = json!({"kind": outcome});
        }
        lines.extend([(from_ms, line("invoke", from_ms)), (to_ms, completion)]);
    }
    lines.sort_by_key(|(ms, _)| *ms);
    let text: Vec<String> = lines.iter().map(|(_, line)| line.to_string()).collect();
    let history = History::read(text.join("\n").as_bytes()).expect("a history");
    Outages::from_history(&history, history.timeline())
}

fn longest_outages_ms(rows: &[OutageTestOperation]) -> [Option<u64>; 2] {
    let Outages { reads, writes } = find_outages(rows);
    [reads, writes].map(|kind| kind.map(|kind| kind.longest_ms))
}

#[test]
fn reads_that_go_on_do_not_end_an_outage_of_writes() {
    let rows = [
        ("write", "ok", 0, 1),
        ("write", "refused", 1_000, 1_001),
        ("read", "ok", 1_030, 1_031),
        ("write", "info", 5_000, 6_000),
        ("write", "ok", 16_999, 17_000),
        ("write", "ok", 19_999, 20_000),
    ];
    assert_eq!(longest_outages_ms(&rows), [Some(0), Some(16_000)]);
    assert_eq!(find_outages(&rows).writes.and_then(OutageStats::available_fraction), Some(0.2));
    assert_eq!(
        find_outages(&rows).report_lines()[0],
        "longest outage: reads none, writes 16 000 ms from 1.0 s"
    );
}

#[test]
fn a_cas_mismatch_and_a_held_lock_are_not_outages() {
    let with = |second: OutageTestOperation| {
        longest_outages_ms(&[("cas", "ok", 0, 1), second, ("cas", "ok", 900, 901)])[1]
    };
    assert_eq!(with(("cas", "mismatch", 100, 101)), Some(0));
    assert_eq!(with(("cas", "refused", 100, 101)), Some(801));
    let lock = |release_ms: u64| {
        let release = ("release", "ok", release_ms, release_ms + 1);
        let last = ("acquire", "ok", 900, 901);
        longest_outages_ms(&[
            ("acquire", "ok", 0, 1),
            ("acquire", "refused", 100, 101),
            release,
            last,
        ])[1]
    };
    assert_eq!(lock(800), Some(0));
    assert_eq!(lock(50), Some(801), "the lock was free, so the store was unavailable");
}

#[test]
fn a_store_that_answers_late_has_an_outage_and_one_that_is_always_slow_has_none() {
    let late = [("read", "ok", 0, 1), ("read", "ok", 10, 810), ("read", "ok", 900, 901)];
    assert_eq!(longest_outages_ms(&late), [Some(800), None]);
    let slow = [("read", "ok", 0, 300), ("read", "ok", 301, 620), ("read", "ok", 621, 900)];
    assert_eq!(longest_outages_ms(&slow), [Some(0), None]);
}

#[test]
fn a_refusal_while_the_store_serves_another_client_is_no_outage() {
    assert_eq!(
        longest_outages_ms(&[("write", "ok", 0, 30), ("write", "refused", 10, 11)]),
        [None, Some(0)]
    );
}

#[test]
fn a_refusal_between_the_answers_of_a_healthy_node_is_no_outage() {
    let refused = ("write", "not-leader@n2", 100, 101);
    let before = ("write", "ok@n1", 0, 1);
    let after = ("write", "ok@n1", 900, 901);
    let writes = |rows: &[OutageTestOperation]| longest_outages_ms(rows)[1].unwrap();
    assert_eq!(writes(&[before, refused, after]), 0);
    assert_eq!(writes(&[refused, after]), 0);
    assert_eq!(writes(&[before, refused]), 0);
    assert_eq!(writes(&[before, refused, ("write", "ok@n3", 900, 901)]), 801, "a failover");
    assert_eq!(writes(&[before, ("read", "unreachable@n1", 50, 51), refused, after]), 801);
    assert_eq!(writes(&[before, refused, ("write", "info@n1", 200, 700), after]), 801);
    assert_eq!(writes(&[before, refused, ("write", "ok@n1", 200, 901)]), 801, "a late answer");
    assert_eq!(writes(&[before, ("write", "refused@n1", 100, 101), after]), 801);
    assert_eq!(writes(&[before, ("write", "info@n2", 100, 600), after]), 801);
    assert_eq!(writes(&[before, ("write", "timeout@n2", 100, 600), after]), 801);
    assert_eq!(writes(&[refused]), 1, "no node has served");
}

#[test]
fn refused_reads_are_an_outage_while_the_leader_hangs_in_a_write() {
    for outcome in ["info@n1", "ok@n1"] {
        let rows = [
            ("write", outcome, 0, 880),
            ("read", "ok@n1", 1, 2),
            ("read", "not-leader@n2", 100, 101),
            ("read", "ok@n1", 900, 901),
        ];
        assert_eq!(longest_outages_ms(&rows)[0], Some(801), "{outcome}");
    }
}

#[test]
fn a_request_that_hangs_beyond_the_last_answer_begins_an_outage() {
    let with = |hanging: OutageTestOperation| {
        let rows = [("write", "ok@n1", 0, 2), hanging, ("write", "ok@n1", 900, 901)];
        longest_outages_ms(&rows)[1].unwrap()
    };
    assert_eq!(with(("write", "info@n1", 1, 899)), 899);
    assert_eq!(with(("write", "ok@n1", 1, 802)), 800);
    assert_eq!(with(("write", "info@n2", 1, 899)), 0, "only a follower hangs");
    assert_eq!(with(("write", "ok@n1", 1, 50)), 0);
}

#[test]
fn the_json_has_the_same_fields_without_an_outage() {
    let outages = json!(find_outages(&[("write", "ok", 0, 1)]));
    assert_eq!(outages["writes"].get("longest_began_ns"), Some(&Value::Null));
}

#[test]
fn an_outage_without_an_end_lasts_until_the_last_attempt() {
    let rows = [("write", "ok", 0, 1), ("write", "refused", 10, 11), ("write", "refused", 99, 110)];
    assert_eq!(
        find_outages(&rows).report_lines()[0],
        "longest outage: writes 100 ms from 0.0 s to the end"
    );
}

#[test]
fn a_lock_that_is_never_released_hides_no_outage_after_its_lease() {
    let rows =
        [("acquire", "ok", 0, 1), ("acquire", "refused", 100, 101), ("acquire", "ok", 900, 901)];
    for (lease_ms, expected) in [(500, 0), (50, 801)] {
        let header = json!({"squall_history": 1, "lease_ms": lease_ms});
        assert_eq!(find_outages_after(Some(header), &rows).writes.unwrap().longest_ms, expected);
    }
}

#[test]
fn a_request_that_waits_at_the_end_extends_the_outage() {
    let with = |last: OutageTestOperation| longest_outages_ms(&[("write", "ok@n1", 0, 1), last])[1];
    assert_eq!(with(("write", "info@n1", 1_000, 31_000)), Some(30_000));
    assert_eq!(with(("write", "info", 1_000, 31_000)), Some(30_000));
    assert_eq!(with(("write", "info@n2", 1_000, 2_000)), Some(1_000));
}

#[test]
fn one_refusal_among_serving_nodes_starts_no_outage() {
    let mut rows = vec![("write", "ok@n1", 0, 1), ("write", "unavailable@n3", 1_000, 1_001)];
    rows.extend([("read", "ok@n1", 2_000, 2_001), ("read", "ok@n1", 3_000, 3_001)]);
    rows.push(("write", "ok@n2", 6_000, 6_001));
    assert_eq!(longest_outages_ms(&rows)[1], Some(0));
    rows.push(("write", "unavailable@n1", 4_000, 4_001));
    assert_eq!(longest_outages_ms(&rows)[1], Some(5_001));
}
