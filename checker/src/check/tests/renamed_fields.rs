//! A field that Squall does not recognise must never decide a verdict: renaming one field turns no
//! violation into `VALID`, and no correct history into `INVALID`.

use std::collections::{BTreeMap, VecDeque};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};

use super::{check_file, check_file_with};
use crate::history::testing::rounds;
use crate::verdict::Verdict;

type Line = Map<String, Value>;

struct Call {
    client: usize,
    f: &'static str,
    key: &'static str,
    argument: Value,
    result: Value,
    outcome: &'static str,
    span: [u64; 2],
}

/// Runs overlapping calls on registers or queues. If `is_broken`, the store sometimes acknowledges
/// a write without applying it, or answers a read with an old value.
fn run_store(rng: &mut ChaCha8Rng, is_broken: bool) -> Vec<Call> {
    let (is_queue, n_keys) = (rng.random_ratio(1, 4), rng.random_range(1..4));
    let (mut stores, mut calls) = (vec![VecDeque::<u64>::new(); n_keys], Vec::new());
    let epoch = [1_000, 1_700_000_000_000][rng.random_range(0..2)];
    for number in 1..rng.random_range(12..40) {
        let (key, now) = (rng.random_range(0..n_keys), epoch + 100 * number);
        let (store, misbehaves) = (&mut stores[key], is_broken && rng.random_ratio(1, 5));
        let is_write = rng.random_ratio(1, 2);
        let outcome =
            ["fail", "info", "ok"][if is_write { rng.random_range(0..8).min(2) } else { 2 }];
        let seen = match (is_write, is_queue) {
            (true, _) => {
                store.extend((outcome != "fail" && !misbehaves).then_some(number));
                Some(number)
            }
            (false, true) => store.remove(usize::from(misbehaves)),
            (false, false) => store.iter().rev().nth(usize::from(misbehaves)).copied(),
        };
        calls.push(Call {
            client: number as usize % 3
                + 3 * calls.iter().filter(|it: &&Call| it.outcome == "info").count(),
            f: [["read", "write"], ["dequeue", "enqueue"]][usize::from(is_queue)]
                [usize::from(is_write)],
            key: ["x", "y", "z"][key],
            argument: json!(seen.filter(|_| is_write)),
            result: json!(seen),
            outcome,
            span: [now - rng.random_range(1..140), now + rng.random_range(1..140)],
        });
    }
    calls
}

/// Writes `calls` in one of five layouts, with field names that Squall knows.
fn to_lines(calls: &[Call], layout: usize) -> Vec<Line> {
    let mut lines = Vec::new();
    for Call { client, f, key, argument, result, outcome, span: [start, end] } in calls {
        let event = |time, kind, value| {
            (
                time,
                json!({"time": time, "type": kind, "process": client, "f": f, "key": key, "value": value}),
            )
        };
        let mut whole =
            json!({"start": start, "client": client, "op": f, "key": key, "status": outcome});
        match layout {
            0 => lines.extend([event(start, "invoke", argument), event(end, outcome, result)]),
            1 => (whole["end"], whole["value"]) = (json!(end), result.clone()),
            2 => (whole["duration"], whole["value"]) = (json!(end - start), result.clone()),
            3 => {
                whole = json!({"end_ms": end, "duration_us": 1_000 * (end - start), "client": client, "op": f, "key": key, "value": result, "status": outcome});
            }
            _ => {
                (whole["end"], whole["input"], whole["output"]) =
                    (json!(end), argument.clone(), result.clone())
            }
        }
        lines.extend((layout > 0).then_some((end, whole)));
    }
    lines.sort_by_key(|(time, _)| *time);
    lines.into_iter().filter_map(|(_, line)| line.as_object().cloned()).collect()
}

fn to_text(lines: &[Line]) -> String {
    lines.iter().map(|line| format!("{}\n", json!(line))).collect()
}

/// Returns the verdict, or `None` if the file is refused.
fn verdict(lines: &[Line]) -> Option<Verdict> {
    check_file(to_text(lines).as_bytes(), "").ok().map(|result| result.verdict)
}

#[test]
#[ignore = "a long sweep"]
fn renaming_a_field_or_adding_a_constant_type_never_reverses_the_verdict() {
    let mut rng = ChaCha8Rng::seed_from_u64(72);
    let mut counts: BTreeMap<Verdict, usize> = BTreeMap::new();
    for round in 0..rounds(1_200) {
        let lines = to_lines(&run_store(&mut rng, round % 2 == 0), rng.random_range(0..5));
        let opposite = match verdict(&lines) {
            Some(Verdict::Valid) => Verdict::Invalid,
            Some(Verdict::Invalid) => Verdict::Valid,
            _ => continue,
        };
        *counts.entry(opposite).or_default() += 1;
        let word: String =
            (0..rng.random_range(4..9)).map(|_| rng.random_range('a'..='z')).collect();
        let mut variants: Vec<Vec<Line>> = Vec::new();
        for name in lines[0].keys() {
            let renamed = |(key, value): (&String, &Value)| {
                (if key == name { &word } else { key }.clone(), value.clone())
            };
            variants.push(lines.iter().map(|line| line.iter().map(renamed).collect()).collect());
        }
        for constant in ["ok", "op", "invoke", "info", &word] {
            let mut typed = lines.clone();
            for line in &mut typed {
                line.entry("type").or_insert(json!(constant));
            }
            variants.push(typed);
        }
        for variant in variants {
            assert_ne!(verdict(&variant), Some(opposite), "`{word}` in\n{}", to_text(&variant));
        }
    }
    assert!(counts.len() == 2 && counts.values().all(|n| *n > rounds(200)), "{counts:?}");
}

#[test]
#[ignore = "a long sweep"]
fn renaming_a_field_of_a_long_file_never_reverses_the_verdict() {
    let mut rng = ChaCha8Rng::seed_from_u64(87);
    for round in 0..rounds(40) {
        let mut calls = run_store(&mut rng, round % 2 == 0);
        calls.iter_mut().for_each(|call| call.span = call.span.map(|time| time + 10_000));
        let (f, end) =
            (if calls[0].f.ends_with("queue") { "enqueue" } else { "write" }, calls[0].span[0]);
        let warm_up = (1..900).map(|n| {
            let (value, start) = (json!(1_000 + n), end - 1_000 - 10 * n);
            let (argument, span) = (value.clone(), [start, start + 5]);
            Call { client: 99, f, key: "w", argument, result: value, outcome: "ok", span }
        });
        calls.extend(warm_up);
        let mut lines = to_lines(&calls, rng.random_range(1..5));
        // Only an operation that did not succeed has a status, so the first one comes late.
        lines
            .iter_mut()
            .for_each(|line| line.retain(|name, value| name != "status" || value != "ok"));
        let expected = verdict(&lines);
        let text = to_text(&lines).replace("status", "fazit");
        let renamed = |fields| check_file(text.as_bytes(), fields).ok().map(|it| it.verdict);
        assert!([expected, Some(Verdict::Unknown)].contains(&renamed("")), "round {round}");
        assert!(!text.contains("fazit") || renamed("outcome=fazit") == expected, "round {round}");
    }
}

#[test]
fn a_file_without_real_time_is_never_called_linearizable() {
    let mut lines = to_lines(&run_store(&mut ChaCha8Rng::seed_from_u64(3), false), 1);
    lines.iter_mut().for_each(|line| drop(line.remove("start")));
    let result = check_file(to_text(&lines).as_bytes(), "").unwrap();
    let text = format!(
        "{:?}",
        result.findings.iter().map(|it| (&it.message, &it.evidence)).collect::<Vec<_>>()
    );
    assert!(result.verdict == Verdict::Valid && !text.contains("linearizable"), "{text}");
    assert!(
        result.note_texts().iter().any(|note| note.starts_with("real-time order was not checked"))
    );
}

#[test]
fn an_outcome_named_type_keeps_times_and_operations() {
    let text = r#"{"start":1,"end":2,"process":0,"f":"write","value":1,"type":"ok"}
{"start":3,"end":4,"process":1,"f":"write","value":2,"type":"info"}
{"start":5,"end":6,"process":0,"f":"read","value":2,"type":"ok"}
"#;
    let stale = text.replace("info", "ok").replace(r#""read","value":2"#, r#""read","value":1"#);
    for fields in ["", "begin=start,end=end"] {
        assert_eq!(check_file(text.as_bytes(), fields).unwrap().verdict, Verdict::Valid);
        assert_eq!(check_file(stale.as_bytes(), fields).unwrap().verdict, Verdict::Invalid);
    }
}

#[test]
fn a_refusal_names_an_option_that_works() {
    let text = r#"{"start":1,"end":2,"client":0,"op":"put","value":"a"}
{"start":3,"end":4,"client":1,"op":"get","got_value":"a"}
{"start":5,"end":6,"client":1,"op":"get"}
"#;
    let refusal = check_file(text.as_bytes(), "").map(drop).unwrap_err();
    assert!(refusal.contains("`--fields result=got_value`"), "{refusal}");
    assert_eq!(check_file(text.as_bytes(), "result=got_value").unwrap().verdict, Verdict::Invalid);
}

#[test]
fn a_cell_of_a_table_may_have_a_line_break() {
    let text = "start,end,client,op,value,error\n1,2,0,write,1,\n3,4,1,write,2,\"timeout:\nno, reply\"\n\
                5,6,0,read,2,\n7,8,0,read,1,\n";
    let result = check_file(text.as_bytes(), "").unwrap();
    assert_eq!(result.verdict, Verdict::Invalid, "{:?}", result.findings);
}

#[test]
fn transactions_as_text_may_be_of_any_size() {
    let text: String =
        (1..2_000).map(|n| format!("r(1,{},0,{n})\nw(1,{n},0,{n})\n", n - 1)).collect();
    assert_eq!(check_file(text.as_bytes(), "").unwrap().verdict, Verdict::Valid);
    let verdict = |text: &str| {
        let level = "session-ser".parse().ok();
        check_file_with(text.as_bytes(), Default::default(), level).unwrap().verdict
    };
    assert_eq!(verdict("w(1,1,0,1)\nw(1,2,0,2)\nr(1,1,0,3)\n"), Verdict::Invalid);
    assert_eq!(verdict("w(1,1,0,1)\nw(1,2,0,-1)\nr(1,1,0,3)\n"), Verdict::Valid);
    assert_eq!(verdict("r(1,2,1,3)\nw(1,1,0,1)\nw(1,2,0,2)\nr(1,1,2,4)\n"), Verdict::Valid);
}

#[test]
fn a_duration_keeps_the_unit_in_its_name() {
    let rows = |times: [&str; 2]| {
        format!(
            "start,duration_ms,client,op,value\n{},12,0,write,1\n{},2,1,read,\n",
            times[0], times[1]
        )
    };
    for (times, unit, expected) in [
        (["1700000001.0", "1700000001.005"], "", Verdict::Valid),
        (["1700000001.0", "1700000001.5"], "", Verdict::Invalid),
        (["1700000001000000000", "1700000001005000000"], "", Verdict::Valid),
        (["1000", "6000"], ",unit=us", Verdict::Valid),
        (["1000", "6000"], ",unit=ms", Verdict::Invalid),
    ] {
        let result = check_file(rows(times).as_bytes(), &format!("duration=duration_ms{unit}"));
        assert_eq!(result.unwrap().verdict, expected, "{times:?}{unit}");
    }
}
