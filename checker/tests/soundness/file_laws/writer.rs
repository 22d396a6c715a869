//! Writes rows as Go, Python, JavaScript, serde and spreadsheets do.

use chrono::DateTime;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::recording::RecordedRows;
use crate::oracle::{OracleOperation, OracleOutcome, SoundnessAction};

/// Five milliseconds before the end of January 2026.
const FIRST_MS: u64 = 1_769_903_999_995;

/// Some are prefixes of others.
const VALUES: [u32; 11] = [0, 1, 10, 104, 2, 27, 200, 404, 5, 51, 6];

const KEY_PAIRS: [[&str; 2]; 10] = [
    ["a", "b"],
    ["k1", "k12"],
    ["#general", "lobby"],
    ["NA", "null"],
    ["a,b", "say \"hi\""],
    ["1e3", "1000"],
    ["007", "7"],
    ["é", "è"],
    ["True", "TRUE"],
    ["-", "put"],
];

const TIME_SPELLINGS: [&str; 15] = [
    "ticks",
    "ms",
    "ns",
    "seconds",
    "comma",
    "groups",
    "serde",
    "duration",
    "%Y-%m-%dT%H:%M:%S%.3fZ",
    "%Y-%m-%d %H:%M:%S%.6f",
    "%Y-%m-%d %H:%M:%S%.f +0000 UTC",
    "%-H:%M:%S%.3f",
    "%-m/%-d/%Y %-I:%M:%S%.3f %p",
    "%d/%m/%Y %H:%M:%S%.3f",
    "%d.%m.%Y %H:%M:%S,%3f",
];

/// A field, and its JSON values for a success and for an unknown outcome. In `end`, that is a missing time.
const OUTCOME_SPELLINGS: [[&str; 3]; 17] = [
    ["status", r#""ok""#, r#""timeout""#],
    ["status", "200", "504"],
    ["success", "true", "false"],
    ["Err", "null", "{}"],
    ["err", r#""<nil>""#, r#""context deadline exceeded""#],
    ["error", "null", r#""TimeoutError('timed out')""#],
    ["rc", "0", "124"],
    ["errno", "0", "110"],
    ["exit_code", "0", "1"],
    ["rv", "0", "-1"],
    ["result", r#""OK""#, r#""timeout""#],
    ["result", r#""STORED""#, r#""SERVER_ERROR""#],
    ["end", "", "null"],
    ["end", "", r#""Infinity""#],
    ["end", "", r#""NaN""#],
    ["end", "", r#""0001-01-01T00:00:00Z""#],
    ["Result", "Ok", "Err"],
];

/// A field, and its words for an invocation, a success and an unknown outcome.
const EVENT_SPELLINGS: [[&str; 4]; 3] = [
    ["type", "invoke", "ok", "info"],
    ["kind", "call", "return", "timeout"],
    ["event", "START", "END", "UNKNOWN"],
];

const MISSING_VALUES: [&str; 10] = [
    "null",
    "null",
    "null",
    "null",
    r#""(nil)""#,
    r#""<nil>""#,
    r#""undefined""#,
    r#""NOT_FOUND""#,
    r#""""#,
    r#""-""#,
];

pub(super) struct WrittenFile {
    pub(super) text: String,
    /// The line of each row.
    pub(super) lines: Vec<u64>,
    /// A line that is a row in a comment.
    pub(super) commented_line: Option<u64>,
    pub(super) is_cut: bool,
    pub(super) has_sequence_numbers: bool,
    has_text_values: bool,
    /// The `--fields` items that the file's author would agree with.
    pub(super) true_items: Vec<String>,
}

/// The habits of a recorder.
struct RowSpelling {
    /// `json`, `python`, `serde`, `edn`, `logfmt`, or the separator of a table.
    syntax: &'static str,
    time: &'static str,
    outcome: [&'static str; 3],
    missing: &'static str,
    keys: [&'static str; 2],
}

type RowFields = Vec<(&'static str, Value)>;

fn pick<T: Copy>(all: &[T], rng: &mut ChaCha8Rng) -> T {
    *all.choose(rng).expect("a choice")
}

fn parse(json: &str) -> Value {
    serde_json::from_str(json).expect(json)
}

impl RowSpelling {
    fn generate(rng: &mut ChaCha8Rng) -> RowSpelling {
        let mut spelling = RowSpelling {
            syntax: pick(&["json", "python", "serde", "edn", "logfmt", ",", ",", ";", "\t"], rng),
            time: pick(&TIME_SPELLINGS, rng),
            outcome: pick(&OUTCOME_SPELLINGS, rng),
            missing: pick(&MISSING_VALUES, rng),
            keys: pick(&KEY_PAIRS, rng),
        };
        if spelling.time == "serde" || spelling.outcome[0] == "Result" {
            spelling.syntax = "serde";
        }
        spelling
    }

    fn time(&self, ticks: u64) -> Value {
        let ms = FIRST_MS + ticks;
        let seconds = (995 + ticks) as f64 / 1e3;
        match self.time {
            "ticks" => json!(ticks + 5),
            "ms" => json!(ms),
            "ns" => json!(ms * 1_000_000),
            "seconds" => json!(ms as f64 / 1e3),
            "comma" => json!(seconds.to_string().replace('.', ",")),
            "groups" => json!(format!("1,{:03},{:03}", ticks / 1_000, ticks % 1_000)),
            "serde" => json!({ "secs": ms / 1_000, "nanos": ms % 1_000 * 1_000_000 }),
            "duration" => json!(format!("1m{seconds}s")),
            format => json!(
                DateTime::from_timestamp_millis(ms as i64)
                    .expect("a date")
                    .format(format)
                    .to_string()
            ),
        }
    }

    fn fields(&self, file: &WrittenFile, operation: &OracleOperation) -> RowFields {
        let is_ok = operation.outcome == OracleOutcome::Completed;
        let (f, key, mut value) = match operation.action {
            SoundnessAction::Write(key, value) => {
                (if value == 0 { "Delete" } else { "Put" }, key, parse(&file.value_json(value)))
            }
            SoundnessAction::Read(key, _) if !is_ok => ("Get", key, Value::Null),
            SoundnessAction::Read(key, 0) => ("Get", key, parse(self.missing)),
            SoundnessAction::Read(key, value) => ("Get", key, parse(&file.value_json(value))),
            _ => unreachable!("the store has only registers"),
        };
        let [field, success, unknown] = self.outcome;
        let word = if is_ok { success } else { unknown };
        let end =
            if field == "end" && !is_ok { parse(word) } else { self.time(operation.returned_ns) };
        let mut fields = vec![("start", self.time(operation.invoked_ns)), ("end", end)];
        match field {
            "end" => {}
            "Result" if !is_ok => fields.push(("result", json!({ word: "Timeout" }))),
            "Result" => {
                fields.push(("result", json!({ word: (f == "Get").then(|| value.take()) })))
            }
            "result" if is_ok && f == "Get" => fields.push((field, value.take())),
            "result" if is_ok && f == "Delete" => fields.push((field, json!("OK"))),
            _ => fields.push((field, parse(word))),
        }
        let key = self.keys[key];
        if self.syntax == "serde" {
            fields.push(("op", json!({ f: { "key": key, "value": value } })));
        } else {
            fields.extend([("op", json!(f)), ("key", json!(key)), ("value", value)]);
        }
        fields
    }

    fn line(&self, fields: &RowFields) -> String {
        let join = |separator, each: &dyn Fn(&str, &Value) -> String| {
            Vec::from_iter(fields.iter().map(|it| each(it.0, &it.1))).join(separator)
        };
        let cell = |_: &str, value: &Value| match value {
            Value::Null => String::new(),
            Value::String(text) if text.contains(self.syntax) || text.contains('"') => {
                format!("\"{}\"", text.replace('"', "\"\""))
            }
            Value::String(text) => text.clone(),
            _ => value.to_string(),
        };
        match self.syntax {
            "json" | "serde" => {
                format!("{{{}}}", join(",", &|name, value| format!("\"{name}\":{value}")))
            }
            "python" => {
                format!("{{{}}}", join(", ", &|name, value| format!("\"{name}\": {value}")))
                    .replace("\"NaN\"", "NaN")
                    .replace("\"Infinity\"", "Infinity")
            }
            "edn" => format!("{{{}}}", join(" ", &|name, value| format!(":{name} {value}")))
                .replace(" null", " nil"),
            "logfmt" => join(" ", &|name, value| format!("{name}={value}")),
            separator => join(separator, &cell),
        }
    }

    fn add_header(&self, fields: &RowFields, lines: &mut Vec<String>) {
        if lines.is_empty() && self.syntax.len() == 1 {
            lines.push(Vec::from_iter(fields.iter().map(|it| it.0)).join(self.syntax));
        }
    }

    fn true_items(&self) -> Vec<String> {
        let [field, success, unknown] = self.outcome.map(|it| it.trim_matches('"'));
        let missing =
            if self.missing == "\"\"" { self.missing } else { self.missing.trim_matches('"') };
        vec![
            format!("error={field}"),
            format!("ok={success}"),
            format!("info={unknown}"),
            format!("absent={missing}"),
        ]
    }
}

impl WrittenFile {
    pub(super) fn value_json(&self, value: i8) -> String {
        match VALUES[value as usize] {
            0 => "null".to_owned(),
            number if self.has_text_values => format!("\"v{number}\""),
            number => number.to_string(),
        }
    }

    pub(super) fn generate(rows: &RecordedRows, rng: &mut ChaCha8Rng) -> WrittenFile {
        let spelling = RowSpelling::generate(rng);
        let mut file = WrittenFile {
            text: String::new(),
            lines: Vec::new(),
            commented_line: None,
            is_cut: rng.random_bool(0.25),
            has_sequence_numbers: rng.random_bool(0.2),
            has_text_values: rng.random(),
            true_items: spelling.true_items(),
        };
        let whole = &rows.operations[..rows.operations.len() - usize::from(file.is_cut)];
        if !whole.iter().any(|it| matches!(it.action, SoundnessAction::Write(..))) {
            file.true_items.extend(["ignore=seq".into(), "ignore=rv".into()]);
        }
        let mut lines = if rng.random_bool(0.25) {
            file.write_events(rows, &spelling, rng)
        } else {
            file.write_rows(rows, &spelling, rng)
        };
        let last = lines.last_mut().expect("a row");
        if file.is_cut {
            // Most cuts that a reader cannot see are near the end.
            let n_most = pick(&[3, 10, last.chars().count() - 8], rng);
            (0..rng.random_range(1..=n_most)).for_each(|_| _ = last.pop());
        } else {
            lines.push(String::new());
        }
        file.text = lines.join(pick(&["\n", "\r\n"], rng));
        file
    }

    fn write_rows(
        &mut self,
        rows: &RecordedRows,
        spelling: &RowSpelling,
        rng: &mut ChaCha8Rng,
    ) -> Vec<String> {
        let column_rng = rng.clone();
        let mut lines = Vec::new();
        for (index, operation) in rows.operations.iter().enumerate() {
            let mut fields = spelling.fields(self, operation);
            fields.push(("client", json!(rows.clients[index])));
            fields.extend(
                self.has_sequence_numbers.then(|| ("seq", json!(rows.sequence_numbers[index]))),
            );
            fields.shuffle(&mut column_rng.clone());
            spelling.add_header(&fields, &mut lines);
            if index == 2 && !["edn", "logfmt"].contains(&spelling.syntax) && rng.random_bool(0.1) {
                lines.push(format!("# {}", spelling.line(&fields)));
                self.commented_line = Some(lines.len() as u64);
            }
            lines.push(spelling.line(&fields));
            self.lines.push(lines.len() as u64);
        }
        lines
    }

    /// Writes a line for each invocation and completion, in their true order.
    fn write_events(
        &mut self,
        rows: &RecordedRows,
        spelling: &RowSpelling,
        rng: &mut ChaCha8Rng,
    ) -> Vec<String> {
        let [field, invoked, ok, unknown] = pick(&EVENT_SPELLINGS, rng);
        let spelling = RowSpelling { outcome: ["end", "", "null"], ..*spelling };
        let times = rows.exact_times_ns.iter().enumerate();
        let mut events = Vec::from_iter(times.flat_map(|(index, [begin_ns, end_ns])| {
            [(*begin_ns, false, index), (*end_ns, true, index)]
        }));
        events.sort_by_key(|(time_ns, is_end, index)| {
            (*time_ns, rows.sequence_numbers[*index], *is_end)
        });
        self.has_sequence_numbers = false;
        self.is_cut &= events.last().is_some_and(|it| it.2 + 1 == rows.operations.len());
        self.lines = vec![0; rows.operations.len()];
        let mut lines = Vec::new();
        for (time_ns, is_end, index) in events {
            let mut operation = rows.operations[index].clone();
            let mut word = if operation.outcome == OracleOutcome::Completed { ok } else { unknown };
            if !is_end {
                word = invoked;
                operation.outcome = OracleOutcome::Unknown;
            }
            let mut fields = spelling.fields(self, &operation);
            fields[0] = ("time", spelling.time(time_ns / rows.tick_ns));
            fields[1] = (field, json!(word));
            fields.push(("client", json!(rows.clients[index])));
            fields.shuffle(&mut rng.clone());
            spelling.add_header(&fields, &mut lines);
            lines.push(spelling.line(&fields));
            if !is_end {
                self.lines[index] = lines.len() as u64;
            }
        }
        lines
    }
}
