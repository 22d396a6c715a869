//! Tests that an empty header, the encoding, compression and renamed fields never change the
//! verdict on an external file.

use std::collections::BTreeSet;
use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::check_file;
use crate::verdict::Verdict;

type NamedFieldList = Vec<(&'static str, Value)>;

#[derive(Debug, Clone, Copy, PartialEq)]
enum TestFileFormat {
    Events,
    Edn,
    Rows,
    Table,
}

/// The field names that may be replaced, each with its role in `--fields`.
const ROLES: [(&str, &str); 14] = [
    ("time", "time"),
    ("type", "type"),
    ("process", "process"),
    ("f", "f"),
    ("key", "key"),
    ("value", "value"),
    ("error", "error"),
    ("proc", "process"),
    ("arg", "argument"),
    ("res", "result"),
    ("inv", "begin"),
    ("ret", "end"),
    ("expected", "expected"),
    ("nx", "if_absent"),
];

/// Generates a few operations in the style of other recorders, sometimes with a change feed.
fn random_lines(rng: &mut ChaCha8Rng, notation: TestFileFormat) -> Vec<NamedFieldList> {
    let [read, write] = [["read", "write"], ["get", "put"]][rng.random_range(0..2)];
    let has_feed = notation != TestFileFormat::Table && rng.random_bool(0.3);
    let feed = |time: u64, name, value: Value| {
        (
            time,
            vec![
                ("time", json!(time)),
                ("type", json!("feed")),
                ("process", json!("w")),
                (name, value),
            ],
        )
    };
    let mut lines: Vec<(u64, NamedFieldList)> = Vec::new();
    if has_feed {
        lines.extend([feed(1, "f", json!("watch")), feed(2, "opened", json!({"revision": 0}))]);
    }
    let mut held = [json!(null), json!(0)][usize::from(rng.random_bool(0.1))].clone();
    for process in 0..rng.random_range(3..7_u64) {
        let (start, value) = (10 + 10 * process, json!(process + 1));
        let end = start + [5, 5, 10, 15][rng.random_range(0..4)];
        let (before, mut extra) = (held.clone(), Vec::new());
        let (f, argument, seen) = match rng.random_range(0..9) {
            _ if process == 1 => (read, json!(null), held.clone()),
            0 => {
                ("delete", json!(null), std::mem::take(&mut held).is_null().then_some(false).into())
            }
            1 => ("cas", json!([7, value]), json!(false)),
            2 => (read, json!(null), json!(rng.random_range(1..4))),
            3 if !held.is_null() => (read, json!(null), json!(held.to_string())),
            3 | 4 => (read, json!(null), held.clone()),
            kind => {
                extra.extend((kind == 5).then(|| ("expected", json!(process))));
                extra.extend((kind == 6).then_some(("nx", json!(true))));
                held = value.clone();
                (write, value.clone(), value)
            }
        };
        let common = vec![("f", json!(f)), ("key", json!("k"))];
        if matches!(notation, TestFileFormat::Rows | TestFileFormat::Table) {
            let seen = if f == write { json!(null) } else { seen };
            let row =
                [("arg", argument), ("res", seen), ("inv", json!(start)), ("ret", json!(end))];
            lines.push((
                start,
                [vec![("proc", json!(process))], common, row.to_vec(), extra].concat(),
            ));
        } else {
            let event = |time: u64, kind: &str, value: Value| {
                let own =
                    [("time", json!(time)), ("type", json!(kind)), ("process", json!(process))];
                [own.to_vec(), common.clone(), vec![("value", value)], extra.clone()].concat()
            };
            let mut last = event(end, "ok", seen.clone());
            if f == read && seen.is_null() && rng.random_bool(0.5) {
                last = [event(end, "info", seen), vec![("error", json!("NoSuchKey"))]].concat();
            }
            lines.extend([(start, event(start, "invoke", argument)), (end, last)]);
        }
        if has_feed && held != before && rng.random_bool(0.8) {
            lines.push(feed(
                start + 3,
                "event",
                json!({"key": "k", "value": held, "revision": process + 1}),
            ));
        }
    }
    lines.sort_by_key(|(time, _)| *time);
    lines.into_iter().map(|(_, line)| line).collect()
}

fn to_edn(name: &str, value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::String(word) if matches!(name, "type" | "f") => format!(":{word}"),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(|it| to_edn("", it) + " ").collect::<String>())
        }
        Value::Object(fields) => {
            let fields =
                fields.iter().map(|(name, value)| format!(":{name} {} ", to_edn(name, value)));
            format!("{{{}}}", fields.collect::<String>())
        }
        other => other.to_string(),
    }
}

/// Renders the file and the `--fields` value that reads it. Fields in `renamed` get new names, and
/// those flagged `true` move into a nested object `box`.
fn render_file(
    lines: &[NamedFieldList],
    notation: TestFileFormat,
    renamed: &[(&str, bool)],
) -> (String, String) {
    let names: BTreeSet<&str> = lines.iter().flatten().map(|(name, _)| *name).collect();
    let is_nested =
        |name: &str| renamed.contains(&(name, true)) && notation != TestFileFormat::Table;
    let new_name = |name: &str| match renamed.iter().position(|(old, _)| *old == name) {
        Some(index) => format!("q{index}"),
        None => name.to_owned(),
    };
    let item = |(name, ours): &(&str, &str)| {
        let is_item = names.contains(name) && new_name(name) != *name;
        is_item.then(|| {
            format!("{ours}={}{}", if is_nested(name) { "box." } else { "" }, new_name(name))
        })
    };
    let fields = ROLES.iter().filter_map(item).collect::<Vec<_>>().join(",");
    let object = |line: &NamedFieldList| {
        let member = |(name, value): &(&str, Value)| match notation {
            TestFileFormat::Edn => format!(":{} {}", new_name(name), to_edn(name, value)),
            _ => format!("\"{}\":{value}", new_name(name)),
        };
        let (inner, outer): (NamedFieldList, NamedFieldList) =
            line.iter().cloned().partition(|(name, _)| is_nested(name));
        let mut members: Vec<String> = outer.iter().map(member).collect();
        if !inner.is_empty() {
            let inner = inner.iter().map(member).collect::<Vec<_>>().join(", ");
            members.push(format!(
                "{} {{{inner}}}",
                if notation == TestFileFormat::Edn { ":box" } else { "\"box\":" }
            ));
        }
        format!("{{{}}}\n", members.join(", "))
    };
    let row = |line: &NamedFieldList| {
        let cell = |name: &&str| line.iter().find(|it| it.0 == *name).map(|it| it.1.to_string());
        names.iter().map(|name| cell(name).unwrap_or_default()).collect::<Vec<_>>().join("\t")
            + "\n"
    };
    let titles = names.iter().map(|name| new_name(name)).collect::<Vec<_>>().join("\t") + "\n";
    match notation {
        TestFileFormat::Table => (titles + &lines.iter().map(row).collect::<String>(), fields),
        _ => (lines.iter().map(object).collect(), fields),
    }
}

fn file_verdict(file: &[u8], fields: &str, context: &str) -> Verdict {
    check_file(file, fields).unwrap_or_else(|error| panic!("{error}\n{context}")).verdict
}

fn assert_verdicts_unchanged(seeds: std::ops::Range<u64>) {
    let mut verdicts = BTreeSet::new();
    for seed in seeds {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let notation = [
            TestFileFormat::Events,
            TestFileFormat::Edn,
            TestFileFormat::Rows,
            TestFileFormat::Table,
        ][seed as usize % 4];
        let lines = random_lines(&mut rng, notation);
        let (plain, _) = render_file(&lines, notation, &[]);
        let expected = file_verdict(plain.as_bytes(), "", &plain);
        verdicts.insert(expected);

        let renamed =
            ROLES.map(|(name, _)| rng.random_bool(0.5).then(|| (name, rng.random_bool(0.4))));
        let mut renamed: Vec<(&str, bool)> = renamed.into_iter().flatten().collect();
        // `--fields` maps only fields of operations. In the row format, only feed lines have these.
        renamed.retain(|(name, _)| {
            notation != TestFileFormat::Rows || !["time", "type", "process"].contains(name)
        });
        let (mut text, fields) =
            render_file(&lines, notation, if seed % 5 == 0 { &[] } else { &renamed });
        let headers = ["{\"squall_history\":1}\n", "{\n  \"squall_history\": 1\n}\r\n", ""];
        text.insert_str(0, headers[rng.random_range(0..3)]);
        let mut bytes = text.clone().into_bytes();
        if rng.random_bool(0.5) {
            bytes = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        }
        if rng.random_bool(0.5) {
            let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
            packed.write_all(&bytes).expect("it is written to memory");
            bytes = packed.finish().expect("it is written to memory");
        }
        let context = format!("seed {seed}, --fields {fields}\n{text}\n{plain}");
        assert_eq!(file_verdict(&bytes, &fields, &context), expected, "{context}");
    }
    assert!(
        [Verdict::Valid, Verdict::Invalid, Verdict::Unknown].iter().all(|it| verdicts.contains(it))
    );
}

#[test]
fn files_keep_their_verdicts() {
    assert_verdicts_unchanged(0..160);
}

#[test]
#[ignore = "slow: 3,000 files"]
fn many_more_files_keep_their_verdicts() {
    assert_verdicts_unchanged(160..3_160);
}
