//! Tests histories with known isolation levels, each of which has at most one anomaly.

use super::scan;
use super::simulated::simulate::{SimulationSize, StoreIsolation, WriteStyle, simulate};
use serde::Deserialize;
use serde_json::Value;

use super::reference;
use crate::formats::{self, ReadOptions};
use crate::transactions::data::TxnHistory;
use crate::transactions::facts::TxnFacts;
use crate::transactions::from_history::parse_transactions;
use crate::transactions::level::IsolationLevel;
use crate::transactions::levels::LevelResults;

#[derive(Deserialize)]
struct KnownIsolationCase {
    name: String,
    holds: Vec<String>,
    breaks: Vec<String>,
    history: Vec<Value>,
}

fn load_known_cases() -> Vec<KnownIsolationCase> {
    let lines = include_str!("known_answers.jsonl").lines();
    lines.map(|line| serde_json::from_str(line).expect("a known answer")).collect()
}

impl KnownIsolationCase {
    fn history_text(&self) -> String {
        self.history.iter().map(|line| format!("{line}\n")).collect()
    }

    fn assert_levels(&self, transactions: &TxnHistory, source: &str) {
        let facts = TxnFacts::from_history(transactions).expect("values are unique");
        let answers = LevelResults::check_all_levels(&facts, 1_000_000);
        for (names, expected) in [(&self.holds, true), (&self.breaks, false)] {
            for name in names {
                let level: IsolationLevel = name.parse().expect("a level");
                assert_eq!(answers.holds(level), Some(expected), "{} {name} {source}", self.name);
                if transactions.len() <= reference::TRANSACTIONS_MAX {
                    let defined = reference::level_holds(transactions, level);
                    assert_eq!(defined, expected, "{} {name} by definition", self.name);
                }
            }
        }
    }
}

#[test]
fn every_known_answer_is_found() {
    for known in load_known_cases().iter().filter(|known| !known.history.is_empty()) {
        let text = known.history_text();
        let scanned = scan(&text);
        known.assert_levels(&scanned, "scanned");
        let import = formats::read(text.as_bytes(), &ReadOptions::default()).expect("a history");
        let read =
            parse_transactions(&import.history, true).expect("transactions").expect("a history");
        known.assert_levels(&read, "read");
    }
}

/// Each anomaly violates the same levels when it follows a thousand correct transactions.
#[test]
fn every_anomaly_is_found_in_a_long_history() {
    let size = SimulationSize { transactions: 1_000, clients: 20, keys: 10, writes_per_key: 64 };
    let long = simulate(StoreIsolation::Serial, WriteStyle::Append, size, 7);
    let end: Value = serde_json::from_str(long.lines().last().expect("a line")).expect("JSON");
    let end = end["time"].as_u64().expect("a time");
    for known in load_known_cases().iter().filter(|known| !known.history.is_empty()) {
        let mut text = long.clone();
        for line in &known.history {
            let mut line = line.clone();
            line["time"] = (line["time"].as_u64().expect("a time") + end + 1).into();
            line["process"] = (line["process"].as_u64().expect("a process") + 1_000_000).into();
            for part in line["value"].as_array_mut().expect("parts") {
                let key = part[1].to_string();
                part[1] = format!("planted {}", key.trim_matches('"')).into();
            }
            text += &format!("{line}\n");
        }
        let transactions = scan(&text);
        known.assert_levels(&transactions, "planted");
    }
}

/// Stores return either `[]` or null for an empty list. Both parsers treat the two alike.
#[test]
fn a_list_to_which_nobody_appended_is_empty() {
    for seen in ["[]", "null"] {
        let lines = format!(
            "{{\"time\":1,\"process\":0,\"type\":\"invoke\",\"f\":\"txn\",\"value\":[[\"r\",\"x\",null]]}}\n\
             {{\"time\":2,\"process\":0,\"type\":\"ok\",\"f\":\"txn\",\"value\":[[\"r\",\"x\",{seen}]]}}\n"
        );
        let scanned = scan(&lines);
        let import = formats::read(lines.as_bytes(), &ReadOptions::default()).expect("a history");
        let read =
            parse_transactions(&import.history, true).expect("transactions").expect("a history");
        for transactions in [scanned, read] {
            let facts = TxnFacts::from_history(&transactions).expect("values are unique");
            let answers = LevelResults::check_all_levels(&facts, 1_000);
            assert_eq!(answers.holds(IsolationLevel::STRICT_SERIALIZABLE), Some(true), "{seen}");
        }
    }
}
