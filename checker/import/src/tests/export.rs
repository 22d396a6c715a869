//! Tests the EDN export. For any history, reading the export must give the same operations in the
//! same order.

use insta::assert_snapshot;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_history::History;

use super::{describe_operations, import};
use crate::edn::EdnForm;
use crate::edn::json::parse_single_form;
use crate::export::{ExportOptions, write_edn};
use crate::{EdnValue, IndependentKeyMode, ReadOptions, read};

fn export_edn(history: &History, options: &ExportOptions) -> String {
    let mut out = Vec::new();
    write_edn(history, options, &mut out).unwrap();
    String::from_utf8(out).unwrap()
}

const RUN: &str = r#"{"squall_history":1}
{"time":1,"type":"invoke","process":0,"f":"write","key":"k3","value":17,"node":"n1"}
{"time":1,"type":"invoke","process":1,"f":"read","key":"k3"}
{"time":2,"type":"info","process":"nemesis","f":"partition","value":{"id":4,"stage":"asked"}}
{"time":3,"type":"info","process":"nemesis","f":"partition","value":{"id":4,"stage":"applied"}}
{"time":4,"type":"info","process":"harness","f":"phase","value":{"name":"storm"}}
{"time":5,"type":"ok","process":1,"f":"read","key":"k3","value":null}
{"time":5,"type":"info","process":0,"f":"write","key":"k3","value":17,"error":{"kind":"timeout"}}
{"time":5,"type":"invoke","process":1,"f":"cas","key":"k3","value":[17,9223372036854775808]}
{"time":5,"type":"invoke","process":2,"f":"write","key":"17","value":"a\nb"}
{"time":6,"type":"fail","process":1,"f":"cas","key":"k3","value":[17,9223372036854775808],"error":{"kind":"mismatch","seen":5}}
{"time":7,"type":"invoke","process":1,"f":"append","key":"a b","value":{"x":[]}}
{"time":9,"type":"info","process":"nemesis","f":"partition","value":{"id":4,"stage":"healed"}}
"#;

#[test]
fn an_export_keeps_what_knossos_and_elle_are_strict_about() {
    let history = History::read(RUN.as_bytes()).unwrap();
    assert_snapshot!(export_edn(&history, &ExportOptions::default()), @r#"
    {:index 0, :time 1, :type :invoke, :process 0, :f :write, :value [:k3 17], :node "n1"}
    {:index 1, :time 1, :type :invoke, :process 1, :f :read, :value [:k3 nil]}
    {:index 2, :time 3, :type :info, :process :nemesis, :f :start-partition, :value nil}
    {:index 3, :time 3, :type :info, :process :nemesis, :f :start-partition, :value {"id" 4, "stage" "applied"}}
    {:index 4, :time 5, :type :invoke, :process 2, :f :write, :value [17 "a\nb"]}
    {:index 5, :time 5, :type :ok, :process 1, :f :read, :value [:k3 nil]}
    {:index 6, :time 5, :type :invoke, :process 1, :f :cas, :value [:k3 [17 9223372036854775808N]]}
    {:index 7, :time 6, :type :fail, :process 1, :f :cas, :value [:k3 [17 9223372036854775808N]], :error [:mismatch 5]}
    {:index 8, :time 7, :type :invoke, :process 1, :f :append, :value ["a b" {"x" []}]}
    {:index 9, :time 9, :type :info, :process :nemesis, :f :stop-partition, :value nil}
    {:index 10, :time 9, :type :info, :process :nemesis, :f :stop-partition, :value {"id" 4, "stage" "healed"}}
    {:index 11, :time 9, :type :info, :process 0, :f :write, :value [:k3 17], :node "n1", :error :timeout}
    "#);
}

#[test]
fn the_placeholder_for_an_absent_value_is_read_back_as_absent() {
    let history = History::read(RUN.as_bytes()).unwrap();
    let absent = EdnValue::parse(":absent");
    let text = export_edn(&history, &ExportOptions { absent: absent.clone() });
    assert!(text.contains(":f :read, :value [:k3 :absent]"), "{text}");
    let options = ReadOptions { initial: absent, ..ReadOptions::default() };
    let back = read(text.as_bytes(), &options).unwrap();
    assert_eq!(describe_operations(&back)[1], "1 read k3 null null Ok");
}

/// Generates a short string from characters that could break a line, a string or a keyword.
fn random_text(rng: &mut ChaCha8Rng) -> String {
    const PIECES: [&str; 14] =
        ["k", "17", "\"", "\\", "\n", ":", "[1,2]", "{", " ", "é", "\u{1b}", "/", "-", ";"];
    (0..rng.random_range(1..4)).map(|_| PIECES[rng.random_range(0..PIECES.len())]).collect()
}

fn random_value(rng: &mut ChaCha8Rng, depth: usize) -> serde_json::Value {
    use serde_json::{Value, json};
    match rng.random_range(0..if depth > 2 { 6 } else { 9 }) {
        0 => Value::Null,
        1 => json!(rng.random_range(-5..5)),
        2 => json!(rng.random::<i64>()),
        3 => json!(rng.random::<u64>()),
        4 => json!(random_text(rng)),
        5 => json!(rng.random_bool(0.5)),
        6 => json!(rng.random_range(-9..9) as f64 / 4.0),
        7 => (0..rng.random_range(0..4)).map(|_| random_value(rng, depth + 1)).collect(),
        _ => {
            let fields = (0..rng.random_range(0..4))
                .map(|_| (random_text(rng), random_value(rng, depth + 1)));
            Value::Object(fields.collect())
        }
    }
}

/// Generates a random history by writing and reading the native format.
fn random_history(rng: &mut ChaCha8Rng) -> History {
    use serde_json::json;
    let keyed = rng.random_bool(0.5);
    let keys: Vec<String> = (0..3).map(|_| random_text(rng)).collect();
    let mut pending: Vec<Option<serde_json::Value>> = vec![None; 4];
    let mut process: Vec<u64> = (0..4).collect();
    let mut lines = String::new();
    let mut time = 0;
    for _ in 0..rng.random_range(0..40) {
        time += rng.random_range(1..4);
        let client = rng.random_range(0..4);
        let mut event = match pending[client].take() {
            Some(event) => event,
            None => {
                let f = ["read", "write", "cas", "append"][rng.random_range(0..4)];
                let argument = match f {
                    "read" => json!(null),
                    "cas" => json!([random_value(rng, 1), random_value(rng, 1)]),
                    _ => random_value(rng, 0),
                };
                let mut event = json!({"type": "invoke", "process": process[client], "f": f, "value": argument});
                if keyed {
                    event["key"] = json!(keys[rng.random_range(0..3)]);
                }
                pending[client] = Some(event.clone());
                event
            }
        };
        if pending[client].is_none() {
            event["type"] = json!(["ok", "ok", "fail", "info"][rng.random_range(0..4)]);
            match (event["type"].as_str(), event["f"].as_str()) {
                (Some("ok"), Some("read")) => event["value"] = random_value(rng, 0),
                (Some("fail"), Some("cas")) => {
                    event["error"] = json!({"kind": "mismatch", "seen": random_value(rng, 1)})
                }
                (Some("info"), _) => process[client] += 4,
                _ => {}
            }
        }
        event["time"] = json!(time);
        lines += &format!("{event}\n");
    }
    History::read(lines.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{lines}"))
}

#[test]
#[ignore = "a long sweep"]
fn random_histories_round_trip_through_edn() {
    let mut rng = ChaCha8Rng::seed_from_u64(11);
    for _ in 0..1_000 {
        let history = random_history(&mut rng);
        let text = export_edn(&history, &ExportOptions::default());
        let options = ReadOptions {
            independent: if history.keys.is_empty() {
                IndependentKeyMode::No
            } else {
                IndependentKeyMode::Yes
            },
            ..ReadOptions::default()
        };
        let back =
            read(text.as_bytes(), &options).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let again = export_edn(&back.history, &ExportOptions::default());
        assert_eq!(again, text);
        let times = |history: &History| -> Vec<_> {
            let each = history
                .operations
                .iter()
                .map(|operation| (operation.invoked_ns, operation.returned_ns()));
            each.collect()
        };
        assert_eq!(times(&back.history), times(&history), "{text}");
        let first = crate::ImportedHistory { history, ..back.clone() };
        assert_eq!(describe_operations(&back), describe_operations(&first), "{text}");
    }
}

/// Generates a random EDN form of any kind.
fn random_form(rng: &mut ChaCha8Rng, depth: usize) -> EdnForm {
    let names = ["a", "ns/b", "k-1", "a.b$c", "+", "x?"];
    let name = names[rng.random_range(0..names.len())].to_owned();
    let items = |rng: &mut ChaCha8Rng| {
        (0..rng.random_range(0..4)).map(|_| random_form(rng, depth + 1)).collect()
    };
    match rng.random_range(0..if depth > 3 { 12 } else { 17 }) {
        0 => EdnForm::Nil,
        1 => EdnForm::Bool(rng.random_bool(0.5)),
        2 => EdnForm::Integer(rng.random()),
        3 => EdnForm::BigInt(format!("-{}0", u64::MAX - rng.random_range(0..9))),
        4 => EdnForm::Float(rng.random_range(-1e20..1e20)),
        5 => EdnForm::Decimal("1.50".into()),
        6 => EdnForm::Ratio("-1/2".into()),
        7 => EdnForm::Char(char::from_u32(rng.random_range(0..0xd800)).unwrap()),
        8 => EdnForm::Text(random_text(rng)),
        9 => EdnForm::Keyword(name),
        10 => EdnForm::Symbol(name),
        11 => EdnForm::Regex(r#"a\"b\\"#.into()),
        12 => EdnForm::List(items(rng)),
        13 => EdnForm::Vector(items(rng)),
        14 => EdnForm::Set(items(rng)),
        15 => EdnForm::Tagged(
            name.trim_start_matches('+').to_owned() + "t",
            Box::new(random_form(rng, depth + 1)),
        ),
        _ => EdnForm::Map(
            (0..rng.random_range(0..3))
                .map(|_| (random_form(rng, depth + 1), random_form(rng, depth + 1)))
                .collect(),
        ),
    }
}

#[test]
fn a_form_that_is_printed_is_read_as_itself() {
    let mut rng = ChaCha8Rng::seed_from_u64(12);
    for _ in 0..20_000 {
        let form = random_form(&mut rng, 0);
        let text = form.to_string();
        assert_eq!(parse_single_form(&text), Some(form), "{text}");
    }
}

#[test]
fn operations_of_one_process_with_equal_times_stay_sequential() {
    let lines = r#"{"proc":1,"f":"write","key":"k","arg":1,"res":null,"inv":5,"ret":9}
{"proc":1,"f":"read","key":"k","arg":null,"res":1,"inv":9,"ret":9}
{"proc":1,"f":"read","key":"k","arg":null,"res":1,"inv":9,"ret":12}
"#;
    let text = export_edn(&import(lines).history, &ExportOptions::default());
    assert_eq!(describe_operations(&import(&text)), describe_operations(&import(lines)));
}
