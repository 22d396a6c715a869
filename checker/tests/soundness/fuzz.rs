//! Fuzz tests: every parser and checker must terminate on arbitrary bytes. The bounds count work
//! instead of time.

use std::io::{self, BufRead, Read};
use std::sync::atomic::{AtomicU64, Ordering};

use rand::seq::IndexedRandom;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_checker::check::{NodeTraceAvailability, check_history};
use squall_checker::formats::export::{ExportOptions, write_edn};
use squall_checker::formats::{EdnValue, HistoryFormat, IndependentKeyMode, ReadOptions, read};
use squall_checker::history::History;
use squall_checker::linearizability::general::{ModelChoice, ModelVerdict, check_model};
use squall_checker::linearizability::{Budget, LinearizabilityWitness, Options, general, verify};
use squall_checker::trace::{NodeTraces, TraceCheckRunInfo};
use squall_checker::verdict::Verdict;

use super::lines::to_json_lines;
use super::random::{OracleObjectKind, random_history};
use super::registers::{check_with, linearization_with};
use super::simulate::{HistgenOptions, simulate, write_history};

/// Search budget for one key of a fuzzed file.
const CONFIGURATIONS_MAX: u64 = 20_000;
const BYTES_MAX: u64 = 16 << 20;

/// Maximum polls of the stop callback over all keys and models of one file. A poll occurs about
/// every thousand units of work, so a search that ignores its budget fails here.
const STOP_POLLS_MAX: u64 = 10_000;

/// A reader that yields small chunks, and panics if a parser keeps polling without consuming.
struct ChunkedTestReader<'a> {
    bytes: &'a [u8],
    n_fills: usize,
    n_fills_max: usize,
}

impl ChunkedTestReader<'_> {
    fn new(bytes: &[u8]) -> ChunkedTestReader<'_> {
        ChunkedTestReader { bytes, n_fills: 0, n_fills_max: 8 * bytes.len() + 64 }
    }
}

impl Read for ChunkedTestReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let piece = self.fill_buf()?;
        let count = piece.len().min(into.len());
        into[..count].copy_from_slice(&piece[..count]);
        self.consume(count);
        Ok(count)
    }
}

impl BufRead for ChunkedTestReader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.n_fills += 1;
        assert!(self.n_fills <= self.n_fills_max, "a reader asks for ever");
        Ok(&self.bytes[..self.bytes.len().min(13)])
    }

    fn consume(&mut self, count: usize) {
        self.bytes = &self.bytes[count..];
    }
}

/// Parses `bytes` with format detection, in every explicit format and as a node trace, and checks
/// whatever parses. Returns the largest number of history events parsed.
fn fuzz_parsers(bytes: &[u8]) -> usize {
    let mut most_events = 0;
    let lines = bytes.iter().filter(|&&byte| byte == b'\n').count() as u64 + 1;
    for format in [None].into_iter().chain(HistoryFormat::ALL.map(Some)) {
        let options = ReadOptions {
            format,
            independent: if bytes.len().is_multiple_of(2) {
                IndependentKeyMode::Auto
            } else {
                IndependentKeyMode::Yes
            },
            initial: EdnValue::parse("0").filter(|_| bytes.len().is_multiple_of(3)),
            ..ReadOptions::default()
        };
        match read(ChunkedTestReader::new(bytes), &options) {
            Ok(import) => {
                let history = import.history;
                let n_events = history.operations.len() + history.marks.len();
                assert!(n_events <= bytes.len(), "much out of little");
                most_events = most_events.max(n_events);
                fuzz_checkers(&history);
            }
            Err(error) => {
                assert!((1..=lines).contains(&error.line), "{error}");
                assert!(error.to_string().len() < 4_000, "{error}");
            }
        }
    }
    let traces = NodeTraces::read([("n1".to_owned(), Ok(ChunkedTestReader::new(bytes)))]);
    traces.check(&TraceCheckRunInfo { origin_ns: 0, settled: true, calm: None });
    most_events
}

/// Runs every checker on `history` with small budgets, and verifies the register proofs.
fn fuzz_checkers(history: &History) {
    let polls = AtomicU64::new(0);
    let stop = || {
        let n_polls = polls.fetch_add(1, Ordering::Relaxed);
        assert!(n_polls < STOP_POLLS_MAX, "a check does not end");
        false
    };
    let options = Options {
        budget: Budget { configurations: CONFIGURATIONS_MAX, bytes: BYTES_MAX },
        stop: Some(&stop),
        ..Default::default()
    };
    let results = check_with(history, &options);
    assert_eq!(results, check_with(history, &options), "the same history, another answer");
    for result in &results {
        match (&result.verdict, &result.certificate) {
            (Verdict::Invalid, Some(certificate)) => {
                assert_eq!(
                    verify::verify_certificate(history, result.key, certificate),
                    Ok(()),
                    "{certificate:?}"
                );
                let witness = LinearizabilityWitness::from_key_result(history, result)
                    .expect("what is invalid has a witness");
                assert!(!witness.text().is_empty());
                let lines = witness.history_lines();
                let again = History::read(lines.as_slice());
                assert!(
                    again.is_ok(),
                    "{again:?}: {}, {result:?} of {history:#?}",
                    String::from_utf8_lossy(&lines)
                );
            }
            (Verdict::Valid, None) => {
                let order = linearization_with(history, result, &options)
                    .expect("what is valid has an order");
                assert_eq!(
                    crate::order_oracle::verify_order(history, result.key, &order),
                    Ok(()),
                    "{order:?}"
                );
            }
            _ => assert!(result.reason.is_some(), "{result:?}"),
        }
    }
    let options = general::Options {
        budget: Budget { configurations: CONFIGURATIONS_MAX, bytes: BYTES_MAX },
        stop: Some(&stop),
        ..Default::default()
    };
    for model in ModelChoice::ALL {
        for result in check_model(history, model, &options) {
            if let ModelVerdict::Unknown(undecided) = result.answer {
                assert!(!undecided.reason.is_empty());
            }
        }
    }
    check_history(history, NodeTraceAvailability::Missing);
    write_edn(history, &ExportOptions::default(), &mut io::sink())
        .expect("a sink takes everything");
}

/// Generates a well-formed, non-empty history file in a random format.
fn random_well_formed_file(rng: &mut ChaCha8Rng) -> Vec<u8> {
    const OBJECTS: [OracleObjectKind; 8] = [
        OracleObjectKind::Register,
        OracleObjectKind::BareCas,
        OracleObjectKind::ReportingCas,
        OracleObjectKind::Kv,
        OracleObjectKind::Counter,
        OracleObjectKind::Set,
        OracleObjectKind::Queue,
        OracleObjectKind::Mutex,
    ];
    let object = *OBJECTS.choose(rng).expect("there are objects");
    match rng.random_range(0..6) {
        0 | 1 => to_json_lines(&random_history(rng, object)).into_bytes(),
        2 => {
            let options = HistgenOptions {
                operations: rng.random_range(2..20),
                cas: 0.2,
                domain: rng.random_range(0..4),
                unknown: 0.1,
                seed: rng.random_range(0..1 << 40),
                ..HistgenOptions::default()
            };
            let mut out = Vec::new();
            write_history(&simulate(&options).operations, &mut out)
                .expect("a vector takes everything");
            out
        }
        3 => {
            let ours = History::read(to_json_lines(&random_history(rng, object)).as_bytes())
                .expect("the file is one of ours");
            let mut out = Vec::new();
            write_edn(&ours, &ExportOptions::default(), &mut out)
                .expect("a vector takes everything");
            out
        }
        4 => LOG.as_bytes().to_vec(),
        _ => KEY_VALUES.as_bytes().to_vec(),
    }
}

const LOG: &str = "INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\tnil\n\
    INFO  jepsen.util - 4\t:invoke\t:cas\t[3 0]\nINFO  jepsen.util - 1\t:invoke\t:write\t2\nINFO  jepsen.util - 4\t:fail\t:cas\t[3 0]\n\
    INFO  jepsen.util - 1\t:info\t:write\t:timed-out\nINFO  jepsen.util - 6\t:invoke\t:cas\t[2 2]\nINFO  jepsen.util - 6\t:ok\t:cas\t[2 2]\n";

const KEY_VALUES: &str = "{:process 9, :type :invoke, :f :put, :key \"3\", :value \"x 9 0 y\"}\n\
    {:process 8, :type :invoke, :f :append, :key \"3\", :value \"x 8 0 y\"}\n{:process 9, :type :ok, :f :put, :key \"3\", :value \"x 9 0 y\"}\n\
    {:process 8, :type :ok, :f :append, :key \"3\", :value \"x 8 0 y\"}\n{:process 7, :type :invoke, :f :get, :key \"3\", :value nil}\n\
    {:process 7, :type :ok, :f :get, :key \"3\", :value \"x 9 0 yx 8 0 y\"}\n";

/// Tokens that tend to break parsers: boundary numbers, unexpected types and invalid text.
const EDGE_CASE_TOKENS: [&str; 24] = [
    "18446744073709551616",
    "9223372036854775807",
    "-9223372036854775808",
    "4611686018427387905",
    "4294967296",
    "-1",
    "1e999",
    "0.1",
    "00",
    "null",
    "true",
    "[1,2]",
    "[[1,2],[3,null]]",
    "[\"r\",\"k0\",null]",
    "[[\"w\",\"k0\",1],[\"r\",\"k1\",2]]",
    "{}",
    "\"\\u0000\"",
    "\"\\ud800\"",
    "\u{feff}",
    "\u{202e}",
    "\"type\":\"info\",",
    "\"key\":null,",
    ",\"error\":{\"kind\":\"mismatch\",\"seen\":null}",
    "\r\n",
];

fn mutate_bytes(rng: &mut ChaCha8Rng, bytes: &mut Vec<u8>) {
    let index = rng.random_range(0..=bytes.len());
    match rng.random_range(0..9) {
        0 => bytes.truncate(index),
        1 => bytes.insert(index, rng.random()),
        2 if index < bytes.len() => bytes[index] ^= 1 << rng.random_range(0..8),
        3 => {
            let until = (index + rng.random_range(1..30)).min(bytes.len());
            bytes.drain(index..until);
        }
        4 => {
            let hostile = EDGE_CASE_TOKENS.choose(rng).expect("there are some");
            bytes.splice(index..index, hostile.bytes());
        }
        5 => replace_number(rng, bytes),
        6 => {
            let depth = rng.random_range(1..300);
            let (open, close) =
                *[("[", "]"), ("{\"a\":", "}"), ("(", ")"), ("#{", "}")].choose(rng).expect("four");
            let nested = [open.repeat(depth), "1".to_owned(), close.repeat(depth)].concat();
            bytes.splice(index..index, nested.into_bytes());
        }
        7 => swap_lines(rng, bytes),
        _ => {
            // Duplicate a span, which repeats invocations and written values.
            let until = (index + rng.random_range(1..200)).min(bytes.len());
            let piece = bytes[index..until].to_vec();
            bytes.splice(until..until, piece);
        }
    }
}

/// Replaces a random number with an edge-case value, which often keeps the file well formed.
fn replace_number(rng: &mut ChaCha8Rng, bytes: &mut Vec<u8>) {
    let begins: Vec<usize> = (0..bytes.len())
        .filter(|&index| {
            bytes[index].is_ascii_digit() && (index == 0 || !bytes[index - 1].is_ascii_digit())
        })
        .collect();
    if let Some(&begin) = begins.choose(rng) {
        let digits = bytes[begin..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let hostile = if rng.random_ratio(1, 20) {
            "7".repeat(400)
        } else {
            (*EDGE_CASE_TOKENS[..16].choose(rng).expect("there are some")).to_owned()
        };
        bytes.splice(begin..begin + digits, hostile.into_bytes());
    }
}

fn swap_lines(rng: &mut ChaCha8Rng, bytes: &mut Vec<u8>) {
    let mut lines: Vec<&[u8]> = bytes.split_inclusive(|&byte| byte == b'\n').collect();
    if lines.len() > 1 {
        let (one, other) = (rng.random_range(0..lines.len()), rng.random_range(0..lines.len()));
        lines.swap(one, other);
        *bytes = lines.concat();
    }
}

#[test]
#[ignore = "a long sweep"]
fn mutated_files_are_checked_or_rejected() {
    let mut rng = ChaCha8Rng::seed_from_u64(40);
    for _ in 0..6_000 {
        let mut bytes = random_well_formed_file(&mut rng);
        for _ in 0..rng.random_range(0..4) {
            mutate_bytes(&mut rng, &mut bytes);
        }
        fuzz_parsers(&bytes);
    }
}

#[test]
fn random_bytes_are_rejected_or_yield_no_events() {
    let mut rng = ChaCha8Rng::seed_from_u64(41);
    for length in 0..400 {
        let mut bytes = vec![0; length];
        rng.fill_bytes(&mut bytes);
        assert_eq!(fuzz_parsers(&bytes), 0, "{:?}", String::from_utf8_lossy(&bytes));
        // Noise made of syntax characters gets further into the parsers.
        bytes
            .iter_mut()
            .for_each(|byte| *byte = b"{}[]()\"\\#:;,\n\t -09eN./"[usize::from(*byte) % 22]);
        assert_eq!(fuzz_parsers(&bytes), 0, "{:?}", String::from_utf8_lossy(&bytes));
    }
}

#[test]
#[ignore = "a long sweep"]
fn a_file_truncated_anywhere_is_checked_or_rejected() {
    let mut rng = ChaCha8Rng::seed_from_u64(42);
    for _ in 0..12 {
        let bytes = random_well_formed_file(&mut rng);
        for length in 0..bytes.len() {
            fuzz_parsers(&bytes[..length]);
        }
    }
}

#[test]
fn a_check_of_many_concurrent_operations_ends_within_its_budget() {
    // A thousand mutually concurrent reads and writes of a few distinct values.
    let mut lines = String::new();
    for process in 0..1_000 {
        let (f, argument) = if process % 3 == 0 {
            ("read", "null".to_owned())
        } else {
            ("write", (process % 7).to_string())
        };
        lines.push_str(&format!(
            "{{\"time\":{process},\"type\":\"invoke\",\"process\":{process},\"f\":\"{f}\",\"value\":{argument}}}\n"
        ));
    }
    for process in 0..1_000 {
        let (f, result) =
            if process % 3 == 0 { ("read", process * 5 % 8) } else { ("write", process % 7) };
        let time = 2_000 + process * 31 % 1_000;
        lines.push_str(&format!(
            "{{\"time\":{time},\"type\":\"ok\",\"process\":{process},\"f\":\"{f}\",\"value\":{result}}}\n"
        ));
    }
    fuzz_checkers(&History::read(lines.as_bytes()).expect("the file is one of ours"));
}
