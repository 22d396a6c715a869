//! Tests the audit on hand-written endings, and against searches of all orders and subsets.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::*;
use crate::check::{CheckResult, NodeTraceAvailability, check_history};
use crate::finding::Rule;
use crate::history::event::HistoryEvent;
use crate::history::mark::{EndReason, HarnessEvent, RunPhase};
use crate::history::{Marks, NonClientEvent};

/// An operation: its start and end in seconds, its node, function, argument and outcome.
type Row = (u64, u64, &'static str, &'static str, Value, &'static str);

/// Builds a complete run whose final phase begins at 50 s, with a recovery bound of 20 s.
fn run(fields: Value, rows: &[Row]) -> History {
    run_with_events(fields, rows, &[])
}

fn run_with_events(fields: Value, rows: &[Row], events: &[(&str, Value)]) -> History {
    let mut header =
        json!({"squall_history": 1, "nodes": ["n1", "n2"], "recovery_bound_ms": 20_000});
    header.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let info = |second: u64, f: &str, value: Value| json!({"time": second * 1_000_000_000, "type": "info", "process": "harness", "f": f, "value": value});
    let mut lines = vec![
        info(50, "phase", json!({"name": "final"})),
        info(99, "end", json!({"reason": "complete"})),
    ];
    lines.extend(events.iter().map(|(f, value)| info(98, f, value.clone())));
    for (process, (start, end, node, f, value, outcome)) in rows.iter().enumerate() {
        let mut asked = if *f == "read" { Value::Null } else { value.clone() };
        asked
            .as_array_mut()
            .into_iter()
            .flatten()
            .filter(|it| it[0] == "r")
            .for_each(|it| it[2] = Value::Null);
        let answered = if *outcome == "ok" { value } else { &asked };
        for (time, kind, value) in [
            (start * 1_000_000_000, "invoke", &asked),
            (end * 1_000_000_000 + 1, outcome, answered),
        ] {
            lines.push(json!({"time": time, "type": kind, "process": process, "f": f, "value": value, "node": node}));
        }
    }
    lines.sort_by_key(|it| it["time"].as_u64());
    let fields = header
        .to_string()
        .replace(r#","squall_history":1"#, "")
        .replace(r#""squall_history":1,"#, "");
    let text =
        lines.iter().fold(format!(r#"{{"squall_history":1,{}"#, &fields[1..]), |text, it| {
            format!("{text}\n{it}")
        });
    History::read((text + "\n").as_bytes()).unwrap()
}

fn txn(start: u64, node: &'static str, steps: Value, outcome: &'static str) -> Row {
    (start, start, node, "txn", steps, outcome)
}

/// Both nodes read `x` and `y` at 51 s and again at `last`.
fn endings(writes: &[Row], [one, other]: [[Value; 2]; 2], last: u64) -> Vec<Row> {
    let read =
        |at, node, [x, y]: &[Value; 2]| txn(at, node, json!([["r", "x", x], ["r", "y", y]]), "ok");
    let reads =
        [51, last].into_iter().flat_map(|at| [read(at, "n1", &one), read(at, "n2", &other)]);
    writes.iter().cloned().chain(reads).collect()
}

fn check(fields: Value, rows: &[Row]) -> CheckResult {
    check_history(&run(fields, rows), NodeTraceAvailability::Missing)
}

fn violated(result: &CheckResult) -> Vec<&str> {
    result
        .findings
        .iter()
        .filter(|it| it.verdict == Verdict::Invalid)
        .map(|it| it.rule.as_str())
        .collect()
}

#[test]
fn a_commit_is_lost_only_if_every_node_lacks_it_for_the_bound_and_the_store_must_keep_it() {
    let writes = [txn(1, "n1", json!([["append", "x", 1]]), "ok")];
    let (empty, full) = ([json!(null), json!([])], [json!([1]), json!(null)]);
    let lost = endings(&writes, [empty.clone(), empty.clone()], 72);
    for level in ["rc", "prefix", "si", "rr", "ser"] {
        assert_eq!(violated(&check(json!({"promises": level}), &lost)), ["durability"], "{level}");
    }
    let hasty = endings(&writes, [empty.clone(), empty.clone()], 70);
    for (fields, rows) in [
        (json!({"promises": "rc", "durable": false}), &lost),
        (json!({"promises": "si", "durable": false}), &lost),
        (json!({"promises": "si"}), &hasty),
    ] {
        let result = check(fields, rows);
        assert_eq!(violated(&result), [""; 0]);
        assert!(
            result.note_texts()[0].contains("the writes of 1 acknowledged transaction;"),
            "{:?}",
            result.note_texts()
        );
    }
    assert_eq!(
        unsettled_keys(&run(json!({"promises": "si"}), &hasty), false),
        ["x".to_owned()].into()
    );
    let behind = endings(&writes, [full.clone(), empty], 72);
    assert_eq!(violated(&check(json!({"promises": "si"}), &behind)), [""; 0]);
    let promised = json!({"promises": "si", "replicas_converge": true});
    assert_eq!(violated(&check(promised.clone(), &behind)), ["convergence"]);
    let outside =
        json!({"promises": "si", "replicas_converge": true, "outside_the_fault_model": ["power"]});
    assert_eq!(violated(&check(outside, &behind)), [""; 0]);
    let settled = endings(&writes, [full.clone(), full], 72);
    assert_eq!(violated(&check(promised.clone(), &settled)), [""; 0]);
    assert!(unsettled_keys(&run(promised, &settled), false).is_empty());
}

#[test]
fn a_weak_level_excuses_only_a_commit_that_another_write_may_have_replaced() {
    for (f, first) in [("append", json!([1])), ("w", json!(1))] {
        let result_if_first_ends_at = |end: u64| {
            let writes = [
                (1, end, "n1", "txn", json!([[f, "x", 1]]), "ok"),
                txn(5, "n1", json!([[f, "x", 2]]), "ok"),
            ];
            let values = [first.clone(), json!(null)];
            check(json!({"promises": "rc"}), &endings(&writes, [values.clone(), values], 72))
        };
        assert_eq!(violated(&result_if_first_ends_at(2)), ["durability"], "{f}");
        let replaced = result_if_first_ends_at(6);
        assert_eq!(violated(&replaced), [""; 0], "{f}");
        let is_excused =
            |it: &Note| matches!(it, Note::Excused { excuse: Excuse::LostUpdatesAllowed(_), .. });
        assert_eq!(replaced.notes.iter().any(is_excused), f == "append");
    }
}

#[test]
fn a_missing_append_without_a_concurrent_one_is_suspected_at_a_weak_level() {
    let verdict_if_second_begins_at = |start: u64| {
        let writes = [
            (1, 3, "n1", "txn", json!([["append", "x", 1]]), "ok"),
            (start, 6, "n1", "txn", json!([["append", "x", 2]]), "ok"),
        ];
        let values = [json!([2]), json!(null)];
        let result =
            check(json!({"promises": "rc"}), &endings(&writes, [values.clone(), values], 72));
        result.findings.iter().find(|it| it.rule == Rule::Durability).map(|it| it.verdict)
    };
    assert_eq!(verdict_if_second_begins_at(5), Some(Verdict::Unknown));
    assert_eq!(verdict_if_second_begins_at(2), None);
}

#[test]
fn replicas_may_differ_for_ever_unless_they_promise_to_converge() {
    let writes = [txn(1, "n1", json!([["append", "x", 1]]), "ok")];
    let behind = endings(&writes, [[json!([1]), json!(null)], Default::default()], 72);
    let result = check(json!({"promises": "si"}), &behind);
    assert!(result.findings.iter().all(|it| it.rule != Rule::Convergence), "{:?}", result.findings);
    assert!(
        matches!(
            &result.notes[..],
            [Note::Excused { excuse: Excuse::StaleReplicasAllowed, .. }, ..]
        ),
        "{:?}",
        result.notes
    );
}

#[test]
fn an_account_on_which_the_search_gives_up_is_unknown() {
    let bank_verdicts = |moved: i64| {
        let transfers = (0..20).map(|bit| {
            let transfer = json!({"from": "b", "to": "a", "amount": 2 << bit});
            (1, 2, "n1", "transfer", transfer, "info")
        });
        let balances = json!({"a": 5_000_000 + moved, "b": 5_000_000 - moved});
        let reads = [51, 72].map(|at| (at, at, "n1", "read", balances.clone(), "ok"));
        let fields = json!({"workload": "bank", "total": 10_000_000, "promises": "si"});
        let findings = check(fields, &Vec::from_iter(transfers.chain(reads))).findings;
        Vec::from_iter(findings.iter().filter(|it| it.rule == Rule::Bank).map(|it| it.verdict))
    };
    assert_eq!(bank_verdicts(6), [Verdict::Valid]);
    assert_eq!(bank_verdicts(7), [Verdict::Unknown, Verdict::Valid], "no subset is odd");
}

#[test]
fn lost_commits_are_excused_after_an_eviction() {
    let writes = [txn(1, "n1", json!([["append", "x", 1]]), "ok")];
    let dropped = json!({"cause": "eviction", "keys": 1, "since_ns": 0});
    let rows = endings(&writes, Default::default(), 72);
    let history = run_with_events(json!({"promises": "si"}), &rows, &[("dropped-keys", dropped)]);
    let result = check_history(&history, NodeTraceAvailability::Missing);
    assert_eq!(violated(&result), [""; 0]);
    assert!(matches!(result.notes[0], Note::Excused { excuse: Excuse::KeysDropped(_), .. }));
}

#[test]
fn half_a_transaction_is_a_violation_even_if_its_outcome_is_unknown() {
    let writes = [txn(1, "n1", json!([["append", "x", 1], ["append", "y", 2]]), "info")];
    let rules = |x: Value, y: Value| {
        let reads = [51, 72].into_iter().flat_map(|at| {
            [("x", &x), ("y", &y)]
                .map(|(key, value)| txn(at, "n1", json!([["r", key, value]]), "ok"))
        });
        violated(&check(
            json!({"promises": "si"}),
            &Vec::from_iter(writes.iter().cloned().chain(reads)),
        ))
        .join(" ")
    };
    assert_eq!(rules(json!([1]), json!(null)), "atomicity");
    assert_eq!(rules(json!([1]), json!([2])) + &rules(json!(null), json!(null)), "");
}

/// Returns whether the writes that took effect have an order that respects real time and ends with `last`.
fn can_end_with(writes: &[Row], last: Option<usize>) -> bool {
    fn search(left: &[(usize, &Row)], latest: Option<usize>, last: Option<usize>) -> bool {
        let is_done = latest == last && left.iter().all(|it| it.1.5 != "ok");
        is_done
            || left.iter().any(|(index, write)| {
                let rest = Vec::from_iter(left.iter().copied().filter(|it| it.0 != *index));
                let is_next = rest.iter().all(|it| it.1.5 != "ok" || it.1.1 >= write.0);
                write.5 != "fail" && is_next && search(&rest, Some(*index), last)
            })
    }
    search(&Vec::from_iter(writes.iter().enumerate()), None, last)
}

#[test]
fn a_register_lacks_a_commit_exactly_if_no_order_of_its_writes_ends_with_its_value() {
    let (rng, mut n_lost) = (&mut ChaCha8Rng::seed_from_u64(89), 0);
    for _ in 0..400 {
        let write = |value: usize| {
            let (start, outcome) =
                (rng.random_range(1..9), ["ok", "ok", "info", "fail"][rng.random_range(0..4)]);
            (
                start,
                start + rng.random_range(0..3),
                "n1",
                "txn",
                json!([["w", "x", value]]),
                outcome,
            )
        };
        let writes = Vec::from_iter((0..4).map(write));
        let last = Some(rng.random_range(0..5))
            .filter(|it| writes.get(*it).is_some_and(|write| write.5 != "fail"));
        let values = [json!(last), json!(null)];
        let rows = endings(&writes, [values.clone(), values], 72);
        let is_lost = !can_end_with(&writes, last);
        for level in ["rc", "si"] {
            let result = check(json!({"promises": level}), &rows);
            assert_eq!(violated(&result).contains(&"durability"), is_lost, "{writes:?} {last:?}");
        }
        n_lost += u32::from(is_lost);
    }
    assert!((100..300).contains(&n_lost), "{n_lost}");
}

#[test]
fn final_balances_are_wrong_exactly_if_no_subset_of_the_unknown_transfers_explains_them() {
    let (rng, mut n_wrong) = (&mut ChaCha8Rng::seed_from_u64(11), 0);
    for _ in 0..400 {
        let transfers = Vec::from_iter((0..6).map(|index| {
            let from = rng.random_range(0..4_usize);
            (
                from,
                (from + rng.random_range(1..4)) % 4,
                [1, 2, 7_i64][rng.random_range(0..3)],
                index < 2,
            )
        }));
        let balances = |subset: u32| {
            let mut all = [100; 4];
            for (_, (from, to, amount, _)) in
                transfers.iter().enumerate().filter(|it| subset >> it.0 & 1 == 1)
            {
                (all[*from], all[*to]) = (all[*from] - amount, all[*to] + amount);
            }
            json!({"a0": all[0], "a1": all[1], "a2": all[2], "a3": all[3]})
        };
        let found = balances(rng.random_range(0..64));
        let rows = transfers.iter().map(|(from, to, amount, is_ok)| {
            let transfer =
                json!({"from": format!("a{from}"), "to": format!("a{to}"), "amount": amount});
            (1, 2, "n1", "transfer", transfer, if *is_ok { "ok" } else { "info" })
        });
        let rows = Vec::from_iter(
            rows.chain([51, 72].map(|at| (at, at, "n1", "read", found.clone(), "ok"))),
        );
        let is_wrong = (0..16).all(|unknown| balances(unknown << 2 | 3) != found);
        for (level, rule) in [("si", "durability"), ("strong-ser", "bank")] {
            let result = check(json!({"workload": "bank", "total": 400, "promises": level}), &rows);
            assert_eq!(violated(&result), Vec::from_iter(is_wrong.then_some(rule)), "{rows:?}");
        }
        n_wrong += u32::from(is_wrong);
    }
    assert!((100..350).contains(&n_wrong), "{n_wrong}");
}

#[test]
fn a_total_that_no_read_saw_change_is_not_trusted() {
    let read = |at, second: i64| (at, at, "n1", "read", json!({"a": 100, "b": second}), "ok");
    let transfer = (5, 5, "n1", "transfer", json!({"from": "b", "to": "a", "amount": 44}), "info");
    let findings = |rows: &[Row]| {
        let result = check(json!({"workload": "bank", "total": 200, "promises": "si"}), rows);
        Vec::from_iter(
            result.findings.into_iter().filter(|it| it.rule == Rule::Bank).map(|it| it.verdict),
        )
    };
    assert!(findings(&[transfer.clone(), read(51, 56)]).contains(&Verdict::Unknown));
    assert_eq!(findings(&[read(1, 100), transfer.clone(), read(51, 56)]), [Verdict::Invalid]);
    assert_eq!(findings(&[read(1, 56), transfer, read(51, 56)]), [Verdict::Valid]);
}

#[test]
fn replicas_that_must_converge_are_compared_on_every_key() {
    let rows = [
        txn(1, "n1", json!([["append", "x", 1], ["append", "y", 2]]), "ok"),
        txn(51, "n1", json!([["r", "x", [1]], ["r", "y", [2]]]), "ok"),
        txn(51, "n2", json!([["r", "x", [1]]]), "ok"),
    ];
    for (converges, expected) in [(true, "y"), (false, "")] {
        let history = run(json!({"promises": "si", "replicas_converge": converges}), &rows);
        assert_eq!(String::from_iter(unsettled_keys(&history, true)), expected);
    }
}

#[test]
fn a_store_that_lost_a_commit_is_not_called_serializable() {
    let writes = [txn(1, "n1", json!([["append", "x", 1]]), "ok")];
    let result = check(json!({"promises": "si"}), &endings(&writes, Default::default(), 72));
    assert_eq!(violated(&result), ["durability"]);
    assert!(!format!("{:?}", result.findings).contains("serializable"), "{:?}", result.findings);
}

#[test]
fn each_edge_of_a_write_cycle_names_the_key_that_shows_it() {
    let write = |n| txn(n, "n1", json!([["append", "x", n], ["append", "y", n]]), "ok");
    for (y, order) in [
        (json!([2, 1]), "wrote y, and reads show that T2's"),
        (json!([2]), "only part of T1 took effect"),
    ] {
        let read = txn(3, "n1", json!([["r", "x", [1, 2]], ["r", "y", y]]), "ok");
        let text =
            format!("{:?}", check(json!({"promises": "si"}), &[write(1), write(2), read]).findings);
        for edge in ["wrote x, and reads show that T1's", order] {
            assert!(text.contains(edge), "{text}");
        }
    }
}

#[test]
fn many_unknown_transfers_of_round_amounts_hide_no_lost_odd_one() {
    let transfer = |from: i64, to: i64, amount: i64, outcome| {
        let [from, to] = [from, to].map(|it| format!("a{}", it % 8));
        (1, 2, "n1", "transfer", json!({"from": from, "to": to, "amount": amount}), outcome)
    };
    let mut rows =
        Vec::from_iter((0..150).map(|it| transfer(it, it + 1 + it % 7, 7 + it % 3 * 7, "info")));
    // These explain each account on its own, but not all together.
    rows.extend([transfer(2, 0, 3, "info"), transfer(1, 3, 3, "info"), transfer(0, 1, 3, "ok")]);
    for (moved, rules) in [(0, &["bank"][..]), (3, &[])] {
        let balances = [100 - moved, 100 + moved, 100, 100, 100, 100, 100, 100];
        let found = (0..8).map(|it| (format!("a{it}"), balances[it])).collect();
        let rows = [&rows[..], &[(51, 51, "n1", "read", found, "ok")]].concat();
        let header = json!({"workload": "bank", "total": 800, "promises": "strong-ser"});
        assert_eq!(violated(&check(header, &rows)), rules);
    }
}

fn with_event(mark: &NonClientEvent, event: HarnessEvent) -> NonClientEvent {
    NonClientEvent::new(mark.line, HistoryEvent::from_harness(0, mark.event.time, &event))
}

/// Returns a run that is still in its fault phase.
fn unfinished(fields: Value, rows: &[Row]) -> History {
    let mut history = run(fields, rows);
    history.marks =
        Marks::from_iter([with_event(&history.marks[0], HarnessEvent::phase(RunPhase::Storm))]);
    history
}

#[test]
fn a_checkpoint_has_lost_keys_exactly_if_it_would_be_an_invalid_final_state() {
    let writes = [
        txn(1, "n1", json!([["append", "x", 1]]), "ok"),
        txn(2, "n1", json!([["append", "x", 2]]), "info"),
    ];
    let states = [json!(null), json!([1]), json!([1, 2])].map(|x| [x, json!(null)]);
    let mut n_lossy = 0;
    for fields in [
        json!({"promises": "si"}),
        json!({"promises": "rc"}),
        json!({"promises": "si", "durable": false}),
    ] {
        for both in states.iter().flat_map(|one| states.iter().map(|it| [one.clone(), it.clone()]))
        {
            let rows = endings(&writes, both, 72);
            let mut history = unfinished(fields.clone(), &rows);
            end_at_checkpoint(&mut history, 50_000_000_000);
            let lost = lost_keys(&history, true);
            assert_eq!(lost.is_empty(), violated(&check(fields.clone(), &rows)).is_empty());
            n_lossy += lost.len();
        }
    }
    assert_eq!(n_lossy, 2, "an absent key, at both levels");
}

#[test]
fn a_set_that_lags_when_the_run_is_interrupted_has_lost_nothing() {
    let rows = [(1, 1, "n1", "add", json!(1), "ok"), (51, 51, "n2", "read", json!([]), "ok")];
    let mut history = run(json!({"workload": "tolerant-set", "run": "a"}), &rows);
    assert_eq!(check_history(&history, NodeTraceAvailability::Missing).verdict, Verdict::Invalid);
    history.marks = Marks::from_iter([
        with_event(&history.marks[0], HarnessEvent::Checkpoint(Default::default())),
        history.marks[0].clone(),
        with_event(
            &history.marks[1],
            HarnessEvent::End { reason: EndReason::Interrupted, detail: None },
        ),
    ]);
    assert_eq!(check_history(&history, NodeTraceAvailability::Missing).verdict, Verdict::Unknown);
}
