//! Tests the export against the rules of its readers, as their sources state them.
//!
//! | reader | source | rule |
//! |---|---|---|
//! | Elle | `list_append.clj`, `rw_register.clj` | a step is one of the keywords `:r`, `:append` and `:w` |
//! | Elle | `txn.clj` | all keys have one type |
//! | Knossos | `history.clj` | a process has one operation at a time, and a `:fail` repeats its value |
//! | Knossos | `model.clj` | one register takes the values as they are, and a read of nil always passes |

use std::collections::{BTreeMap, HashSet};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_history::History;

use super::import;
use crate::edn::EdnForm;
use crate::edn::json::parse_single_form;
use crate::export::{ExportOptions, select_key, write_edn};

type EdnFields = BTreeMap<String, EdnForm>;

/// Builds a sequential history from `f key argument type result`, with `-` for no key.
fn history(operations: &[&str]) -> History {
    let mut text = String::new();
    for (time, operation) in operations.iter().enumerate() {
        let [f, key, argument, end, result] = Vec::from_iter(operation.split(' '))[..] else {
            panic!("{operation}")
        };
        let key = if key == "-" { String::new() } else { format!(r#""key":"{key}","#) };
        for (time, kind, value) in [(2 * time, "invoke", argument), (2 * time + 1, end, result)] {
            text += &format!(
                r#"{{"time":{time},"type":"{kind}","process":0,"f":"{f}",{key}"value":{value}}}"#
            );
            text.push('\n');
        }
    }
    import(&text).history
}

fn export(history: &History) -> Vec<EdnFields> {
    let mut out = Vec::new();
    write_edn(history, &ExportOptions::default(), &mut out).unwrap();
    let parse = |line| match parse_single_form(line) {
        Some(EdnForm::Map(fields)) => fields
            .into_iter()
            .map(|(name, value)| (name.as_name().unwrap().to_owned(), value))
            .collect(),
        _ => panic!("{line}"),
    };
    str::from_utf8(&out).unwrap().lines().map(parse).collect()
}

fn knossos_accepts(lines: &[EdnFields]) -> bool {
    let mut register = EdnForm::Nil;
    for pair in lines.chunks(2) {
        let [invocation, completion] = pair else { panic!("{pair:?}") };
        let value = &completion["value"];
        assert_eq!(invocation["type"].to_string(), ":invoke");
        match [&completion["type"], &completion["f"]].map(|it| it.as_name().unwrap()) {
            ["fail", _] => assert_eq!(*value, invocation["value"]),
            ["ok", "write"] => register = value.clone(),
            ["ok", "read"] if *value == EdnForm::Nil || *value == register => {}
            ["ok", "cas"] if *value.as_pair().unwrap().0 == register => {
                register = value.as_pair().unwrap().1.clone();
            }
            _ => return false,
        }
    }
    true
}

#[test]
fn knossos_judges_one_key_as_squall_does() {
    let both = history(&[
        "write a 1 ok 1",
        "write b 5 ok 5",
        "cas a [1,2] ok [1,2]",
        "cas a [1,3] fail [1,3]",
        "write b 6 ok 6",
        "read a null ok 2",
        "read b null ok 5",
    ]);
    let accepts = |key| knossos_accepts(&export(&select_key(both.clone(), key).unwrap()));
    assert_eq!([accepts("a"), accepts(":a"), accepts("b")], [true, true, false]);
    assert!(select_key(both, "c").is_none());
}

#[test]
fn elle_gets_keywords_for_steps_and_one_type_of_keys() {
    for (operations, allowed) in [
        (
            [
                r#"txn - [["append","k",1]] ok [["append","k",1]]"#,
                r#"txn - [["r","k",null]] ok [["r","k",[1]]]"#,
            ],
            [":r", ":append"],
        ),
        (
            [
                r#"txn - [["write",7,1]] fail [["write",7,1]]"#,
                r#"txn - [["read","x",null]] ok [["read","x",null]]"#,
            ],
            [":r", ":w"],
        ),
    ] {
        let mut key_types = HashSet::new();
        for line in export(&history(&operations)) {
            let EdnForm::Vector(steps) = &line["value"] else { panic!("{line:?}") };
            let [EdnForm::Vector(step)] = &steps[..] else { panic!("{line:?}") };
            assert!(allowed.contains(&&*step[0].to_string()) && step.len() == 3, "{line:?}");
            key_types.insert(std::mem::discriminant(&step[1]));
        }
        assert_eq!(key_types.len(), 1);
    }
}

#[test]
fn a_completion_without_a_result_repeats_its_argument() {
    let lines = export(&history(&["enqueue - 7 ok null"]));
    assert_eq!(lines[1]["value"], EdnForm::Integer(7));
}

#[test]
fn the_lines_order_no_operations_of_different_clients_that_meet_at_one_time() {
    for seed in 0..200 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut text = "client,start,end,op,value\n".to_owned();
        let mut times = [1; 3];
        let mut rows = Vec::new();
        for value in 0..10 {
            let client = rng.random_range(0..3);
            let start = times[client];
            times[client] += rng.random_range(0..2);
            text += &format!("{client},{start},{},write,{value}\n", times[client]);
            rows.push((client, start, times[client]));
        }
        let mut pending = HashSet::new();
        let mut completed: Vec<(usize, u64, u64)> = Vec::new();
        for line in export(&import(&text).history) {
            let EdnForm::Integer(value) = line["value"] else { panic!("{line:?}") };
            let row @ (client, start, end) = rows[value as usize];
            if line["type"].as_name() == Some("invoke") {
                assert!(pending.insert(line["process"].to_string()), "{text}");
                let precedes = |it: &(usize, u64, u64)| {
                    it.2 < start || it.0 == client && (it.1, it.2) < (start, end)
                };
                assert!(completed.iter().all(precedes), "{text}");
            } else {
                assert!(pending.remove(&line["process"].to_string()), "{text}");
                completed.push(row);
            }
        }
    }
}
