//! Tests that histories and errors do not depend on the thread count, the chunk size, or whether
//! the fast parser or serde reads a line.

use rand::seq::IndexedRandom;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::formats::operation_lines::OperationLineReader;
use crate::history::History;
use crate::history::chunks::{self, ChunkOptions, LineConsumer};
use crate::history::error::{HistoryReadError, ReadErrorKind};
use crate::history::read::HistoryReader;

/// A line reader that disables the hand-written fast path, so that serde parses every line.
struct SerdeOnlyReader<L>(L);

impl<L: LineConsumer> LineConsumer for SerdeOnlyReader<L> {
    type ParsedLine = ();
    const TYPICAL_LINE_BYTES: usize = L::TYPICAL_LINE_BYTES;

    fn parse(_: &[u8], _: usize) -> Option<((), usize)> {
        None
    }

    fn consume_parsed_lines(&mut self, _: &[u8], rows: &[()]) -> Result<(), HistoryReadError> {
        assert!(rows.is_empty());
        Ok(())
    }

    fn consume_line(&mut self, line: &[u8]) -> Result<(), HistoryReadError> {
        self.0.consume_line(line)
    }

    fn error_at_next_line(&self, kind: ReadErrorKind) -> HistoryReadError {
        self.0.error_at_next_line(kind)
    }
}

/// Formats a whole history, or the read error, as text for comparison.
pub(super) fn describe_result(read: Result<History, HistoryReadError>) -> String {
    let history = match read {
        Ok(history) => history,
        Err(error) => return format!("{error}"),
    };
    let values: Vec<String> = history
        .operations
        .iter()
        .map(|operation| {
            let observed = operation.observed().map(|observed| history.value(observed));
            format!("{operation:?} {} {observed:?}", history.value(operation.argument))
        })
        .collect();
    // The binary format keeps neither.
    let history = History { extra_fields: None, annotations: None, ..history };
    format!("{values:#?} {history:?}")
}

fn read_and_describe<L: LineConsumer>(
    bytes: &[u8],
    chunking: ChunkOptions,
    mut lines: L,
    finish: fn(L) -> Result<History, HistoryReadError>,
) -> String {
    describe_result(chunks::read_lines(bytes, &mut lines, chunking).and_then(|()| finish(lines)))
}

/// Asserts that `bytes` give the same result with every chunking as with serde alone. Returns 1 if
/// they are a valid history, otherwise 0.
fn compare_chunkings<L: LineConsumer + Default>(
    bytes: &[u8],
    finish: fn(L) -> Result<History, HistoryReadError>,
    rng: &mut impl Rng,
) -> usize {
    let expected = describe_result(read_with_serde::<L>(bytes).and_then(finish));
    let mut chunkings = vec![ChunkOptions::default()];
    // Small chunks mean many steps, and each step spawns threads.
    for (threads, bytes) in [(1, 1..2), (1, 2..40), (1, 40..600), (2, 40..600), (7, 200..2_000)] {
        let bytes = rng.random_range(bytes);
        chunkings.push(ChunkOptions { threads, bytes });
    }
    for chunking in chunkings {
        let text = || String::from_utf8_lossy(bytes).into_owned();
        assert_eq!(
            read_and_describe(bytes, chunking, L::default(), finish),
            expected,
            "{chunking:?}:\n{}",
            text()
        );
    }
    usize::from(expected.starts_with('['))
}

fn read_with_serde<L: LineConsumer + Default>(bytes: &[u8]) -> Result<L, HistoryReadError> {
    let mut lines = SerdeOnlyReader(L::default());
    chunks::read_lines(bytes, &mut lines, ChunkOptions::default())?;
    Ok(lines.0)
}

/// JSON values that a hand-written parser easily gets wrong.
const VALUES: [&str; 26] = [
    "1",
    "2",
    "3",
    "null",
    "-0",
    "0",
    "-7",
    "1.0",
    "1.5",
    "1e3",
    "-1E-2",
    "100000000000000000000",
    "999999999999999999",
    "9999999999999999999",
    "4611686018427387904",
    "true",
    "\"a\"",
    "\"\"",
    "\"\\u0061\"",
    "\"é\\n\"",
    "[1,2]",
    "[1, 2]",
    "[null,\"x\"]",
    "[1,2,3]",
    "{\"a\":1,\"a\":2}",
    "{}",
];

/// JSON keys that a hand-written parser easily gets wrong.
const NAMES: [&str; 8] = ["\"k\"", "\"k\"", "\"k2\"", "\"\"", "\"é\"", "\"\\u006b\"", "17", "null"];

const ERRORS: [&str; 8] = [
    "{\"kind\":\"timeout\"}",
    "{\"kind\":\"mismatch\",\"seen\":5}",
    "{\"kind\":\"no \\\"quorum\\\"\",\"message\":\"a\\\\b}\"}",
    "\"refused\"",
    "null",
    "17",
    "{ \"seen\" : null }",
    "{\"kind\":[]}",
];

fn pick<'a>(from: &[&'a str], rng: &mut impl Rng) -> &'a str {
    from.choose(rng).unwrap()
}

/// Formats one line as Squall writes it or, occasionally, with other fields or whitespace.
fn format_line(fields: &[(&str, String)], rng: &mut impl Rng) -> String {
    let mut fields: Vec<(&str, String)> = fields.to_vec();
    let variant = rng.random_range(0..40);
    match variant {
        0 => fields.reverse(),
        1 => fields.push(("unknown", pick(&VALUES, rng).to_owned())),
        2 => fields.push(fields[rng.random_range(0..fields.len())].clone()),
        3 => {
            fields.remove(rng.random_range(0..fields.len()));
        }
        _ => {}
    }
    let (separator, colon) = if variant == 4 { (", ", ": ") } else { (",", ":") };
    let fields: Vec<String> =
        fields.iter().map(|(name, value)| format!("\"{name}\"{colon}{value}")).collect();
    let end = ["\n", "\r\n", " \n", "\n\n"][if variant < 8 { variant % 4 } else { 0 }];
    format!("{{{}}}{end}", fields.join(separator))
}

/// Generates a native history that is valid unless a formatting variation breaks it.
pub(super) fn random_native_lines(rng: &mut impl Rng) -> String {
    let mut text = String::new();
    if rng.random_ratio(1, 4) {
        text += "{\"squall_history\":1,\"nodes\":[\"n1\"],\"x\":1}\n";
    }
    let mut pending: [Option<(&str, &str, &str)>; 3] = [None; 3];
    for index in 0..rng.random_range(1..30_u64) {
        let process = rng.random_range(0..3_usize);
        let (kind, (f, key, value)) = match pending[process].take() {
            None => {
                let f = pick(&["read", "write", "write", "cas", "add"], rng);
                let value = if f == "read" { "null" } else { pick(&VALUES, rng) };
                ("invoke", (f, pick(&NAMES, rng), value))
            }
            Some((f, key, value)) => {
                let value = if f == "read" { pick(&VALUES, rng) } else { value };
                let kind = if f == "write" && rng.random_ratio(1, 9) {
                    "fail"
                } else {
                    pick(&["ok", "ok", "fail"], rng)
                };
                (kind, (f, key, value))
            }
        };
        if kind == "invoke" {
            pending[process] = Some((f, key, value));
        }
        let mut fields = vec![
            ("index", index.to_string()),
            ("time", (index * 10).to_string()),
            ("type", format!("\"{kind}\"")),
            ("process", process.to_string()),
            ("f", format!("\"{f}\"")),
            ("key", key.to_owned()),
            ("value", value.to_owned()),
            ("node", pick(&["\"n1\"", "\"n2\"", "null"], rng).to_owned()),
        ];
        if kind == "fail" {
            fields.push(("error", pick(&ERRORS, rng).to_owned()));
        }
        if rng.random_ratio(1, 9) {
            fields.remove(0);
        }
        text += &format_line(&fields, rng);
        if rng.random_ratio(1, 20) {
            text += "{\"time\":1,\"type\":\"info\",\"process\":\"nemesis\",\"f\":\"partition\",\"value\":{\"id\":1}}\n";
        }
    }
    text
}

/// Generates a history in the format with one operation per line.
fn random_operation_lines(rng: &mut impl Rng) -> String {
    let mut text = String::new();
    for index in 0..rng.random_range(1..20_u64) {
        let f = pick(&["read", "write", "cas", "cas", "add"], rng);
        let (arg, res) = match f {
            "cas" => (
                pick(&["[1,2]", "[1,2]", "[-1,3]", "[1, 2]", "[1,\"a\"]", "1"], rng),
                pick(&["true", "false", "null"], rng),
            ),
            "read" => ("null", pick(&VALUES, rng)),
            _ => (pick(&VALUES, rng), "null"),
        };
        let ret = if rng.random_ratio(1, 9) {
            "null".to_owned()
        } else {
            (index * 10 + rng.random_range(0..12)).to_string()
        };
        let fields = [
            ("proc", index.to_string()),
            ("f", format!("\"{f}\"")),
            ("key", pick(&NAMES, rng).to_owned()),
            ("arg", arg.to_owned()),
            ("res", res.to_owned()),
            ("inv", (index * 10).to_string()),
            ("ret", ret),
        ];
        text += &format_line(&fields, rng);
    }
    text
}

/// Sometimes corrupts a few bytes of `text` or truncates it.
fn maybe_corrupt(text: String, rng: &mut impl Rng) -> Vec<u8> {
    let mut bytes = text.into_bytes();
    for _ in 0..*[0, 0, 0, 1, 3].choose(rng).unwrap() {
        let index = rng.random_range(0..bytes.len());
        match rng.random_range(0..4) {
            0 => bytes[index] = rng.random(),
            1 => bytes[index] = *b"{}[]\",:\\ 019.eE-+\n\t".choose(rng).unwrap(),
            2 => bytes.truncate(index + 1),
            _ => {
                bytes.remove(index);
            }
        }
        if bytes.is_empty() {
            break;
        }
    }
    bytes
}

const ROUNDS: usize = 400;

#[test]
#[ignore = "a long sweep"]
fn the_fast_path_agrees_with_serde_for_any_chunks_and_threads() {
    let mut rng = ChaCha8Rng::seed_from_u64(11);
    let (mut ours, mut theirs) = (0, 0);
    for _ in 0..ROUNDS {
        let text = random_native_lines(&mut rng);
        ours += compare_chunkings::<HistoryReader>(
            &maybe_corrupt(text, &mut rng),
            |reader| Ok(reader.finish()),
            &mut rng,
        );
        let text = random_operation_lines(&mut rng);
        theirs += compare_chunkings::<OperationLineReader>(
            &maybe_corrupt(text, &mut rng),
            OperationLineReader::finish,
            &mut rng,
        );
    }
    // Both valid and invalid inputs must have been compared.
    for histories in [ours, theirs] {
        assert!(
            (ROUNDS / 8..ROUNDS * 7 / 8).contains(&histories),
            "{ours} and {theirs} of {ROUNDS} are histories"
        );
    }
}

#[test]
fn chunks_end_at_line_boundaries_even_for_long_lines() {
    let long = format!(
        "{{\"time\":1,\"type\":\"invoke\",\"process\":1,\"f\":\"write\",\"value\":\"{}\"}}\n",
        "x".repeat(10_000)
    );
    let short = "{\"time\":1,\"type\":\"invoke\",\"process\":2,\"f\":\"write\",\"value\":1}\n";
    let text = short.to_owned()
        + &long
        + "{\"time\":1,\"type\":\"invoke\",\"process\":3,\"f\":\"write\",\"value\":1}";
    for bytes in [1, 16, 64, 4_096, 1 << 20] {
        for threads in [1, 2, 7] {
            let history =
                History::read_chunked(text.as_bytes(), ChunkOptions { threads, bytes }).unwrap();
            assert_eq!((history.operations.len(), history.lines), (3, 3));
        }
    }
}
