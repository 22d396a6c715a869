//! Tests that the binary history format round-trips exactly, and that corrupt input never causes a
//! panic.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::chunking::{describe_result, random_native_lines};
use crate::check::{CheckOptions, NodeTraceAvailability};
use crate::files::check_interpretations;
use crate::formats::{HistoryFormat, ReadOptions, detect, read, read_interpretations};
use crate::history::History;
use crate::history::binary::{self, write_binary};
use crate::history::testing::rounds;
use crate::linearizability::Options;

fn encode_binary(history: &History) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_binary(history, &mut bytes).unwrap();
    bytes
}

fn read_error(bytes: &[u8]) -> String {
    let options = ReadOptions { format: Some(HistoryFormat::Binary), ..ReadOptions::default() };
    read(bytes, &options).map(|_| ()).unwrap_err().to_string()
}

/// Generates `count` random histories that together use every feature of the format.
fn random_histories(count: usize) -> impl Iterator<Item = History> {
    let mut rng = ChaCha8Rng::seed_from_u64(12);
    let read = move || {
        let mut text = random_native_lines(&mut rng);
        if rng.random_ratio(1, 3) {
            text += "{\"index\":7,\"time\":9,\"type\":\"info\",\"process\":\"harness\",\"f\":\"é\\u0000\",\"value\":[1.5],\"x\":{\"y\":1e300}}\n{\"ti";
        }
        History::read(text.as_bytes()).ok()
    };
    std::iter::repeat_with(read).flatten().take(count)
}

#[test]
fn a_history_round_trips() {
    let (mut values, mut marks, mut headers, mut cut) = (0, 0, 0, 0);
    for history in random_histories(400) {
        let bytes = encode_binary(&history);
        assert_eq!(detect(&bytes), HistoryFormat::Binary);
        // Use the raw reader, because the interpretation of values is not under test.
        let raw = binary::read_binary(&bytes[..], 1).unwrap();
        assert_eq!(describe_result(Ok(raw.clone())), describe_result(Ok(history.clone())));
        assert_eq!(encode_binary(&raw), bytes);
        values += history.values.len();
        marks += history.marks.len();
        headers += usize::from(history.header.is_some());
        cut += usize::from(history.cut_line.is_some());
    }
    assert!(
        values > 100 && marks > 50 && headers > 50 && cut > 50,
        "{values} {marks} {headers} {cut}"
    );
}

#[test]
fn a_history_of_many_sections_round_trips() {
    let line = |index: u64| {
        format!(
            "{{\"time\":{index},\"type\":\"invoke\",\"process\":{index},\"f\":\"write\",\"key\":\"k\",\"value\":{index}}}\n"
        )
    };
    let text: String = (0..40_000).map(line).collect();
    let history = History::read(text.as_bytes()).unwrap();
    let again = read(&encode_binary(&history)[..], &ReadOptions::default()).unwrap().history;
    assert_eq!(again.operations, history.operations);
}

#[test]
fn a_flipped_bit_or_a_truncation_is_an_error() {
    let history = random_histories(200).max_by_key(|history| history.operations.len()).unwrap();
    let bytes = encode_binary(&history);
    for index in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[index] ^= 1 << (index % 8);
        read_error(&changed);
        read_error(&bytes[..index]);
    }
    let mut longer = bytes;
    longer.push(0);
    assert_eq!(
        read_error(&longer),
        "cannot read the binary history: there is extra data after the end of the history; use \
         the JSON lines file that it was created from"
    );
}

/// Recomputes the section checksums, as the author of a malicious file would.
fn recompute_checksums(bytes: &mut [u8]) {
    let mut begin = 12;
    while let Some(head) = bytes.get(begin..begin + 16) {
        let length = u64::from_le_bytes(head[..8].try_into().unwrap()) as usize;
        let Some(end) = (begin + 16).checked_add(length).filter(|end| *end <= bytes.len()) else {
            return;
        };
        let sum = crate::history::binary::checksum(&bytes[begin + 16..end]).to_le_bytes();
        bytes[begin + 8..begin + 16].copy_from_slice(&sum);
        begin = end;
    }
}

#[test]
fn corrupt_bytes_with_valid_checksums_are_rejected_or_checkable() {
    let mut rng = ChaCha8Rng::seed_from_u64(13);
    let (mut refused, mut checked) = (0, 0);
    for history in random_histories(1_000) {
        let mut bytes = encode_binary(&history);
        for _ in 0..rng.random_range(1..4) {
            let index = rng.random_range(12..bytes.len());
            bytes[index] =
                [0, 1, 2, 3, 0x7f, 0x80, 0xfe, 0xff, rng.random()][rng.random_range(0..9)];
        }
        recompute_checksums(&mut bytes);
        match read(&bytes[..], &ReadOptions::default()) {
            Err(_) => refused += 1,
            Ok(import) => {
                checked += 1;
                assert!(import.history.operations.len() <= bytes.len() / 60);
                // Every ID in the history must resolve, so neither call may panic.
                describe_result(Ok(import.history.clone()));
                crate::check::check_history(&import.history, NodeTraceAvailability::Missing);
            }
        }
    }
    assert!(refused > 300 && checked > 100, "{refused} refused, {checked} judged");
}

/// Reads and checks a corrupt history as `squall check` does. Returns whether it could be read.
fn try_read_and_check(bytes: &[u8]) -> bool {
    let Ok(parsed) = read_interpretations(bytes, None, &ReadOptions::default(), None) else {
        return false;
    };
    let check_options = CheckOptions { model: None, options: Options::default() };
    let result = check_interpretations(
        &parsed.interpretations,
        NodeTraceAvailability::Missing,
        &check_options,
        None,
    );
    if let Some(witness) = result.witness {
        assert!(!witness.text().is_empty() && !witness.history_lines().is_empty());
    }
    true
}

#[test]
fn damaged_fields_of_operations_never_panic() {
    let mut rng = ChaCha8Rng::seed_from_u64(14);
    let mut count = [0; 2];
    let has_operations = |history: &History| history.operations.len() > 1;
    for history in random_histories(rounds(5_000)).filter(has_operations) {
        let mut bytes = encode_binary(&history);
        let rows = bytes.len() - 16 - 60 * history.operations.len();
        for _ in 0..rng.random_range(1..3) {
            // Set a 4-byte field, or half of an 8-byte one, to a small, huge or other operation's
            // value.
            let field = 4 * rng.random_range(0..15);
            let [to, from] =
                [(); 2].map(|()| rows + 60 * rng.random_range(0..history.operations.len()) + field);
            match rng.random_range(0..4) {
                0 => bytes.copy_within(from..from + 4, to),
                1 => bytes[to + 3] = rng.random(),
                _ => bytes[to] = rng.random_range(0..12),
            }
        }
        recompute_checksums(&mut bytes);
        count[usize::from(try_read_and_check(&bytes))] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(200)), "{count:?}");
}

#[test]
fn nested_pairs_cannot_expand_to_an_exponentially_large_value() {
    let mut history = History::default();
    let mut value = history.values.intern("\"a\"").unwrap();
    for _ in 0..100 {
        value = history.values.intern_pair(value, value);
    }
    assert!(read_error(&encode_binary(&history)).contains(
        "a value would expand to far more than the size of the file, so the file is \
         probably corrupt"
    ));
}

#[test]
fn an_operation_beyond_the_last_line_is_rejected() {
    let mut history = random_histories(50).find(|history| !history.operations.is_empty()).unwrap();
    history.operations[0].invoke_line = 0x0306_0000;
    assert!(
        read_error(&encode_binary(&history))
            .contains("an operation's line number is past the end of the history")
    );
}

#[test]
fn a_declared_length_is_not_allocated_in_advance() {
    let mut bytes = encode_binary(&History::default());
    bytes[12..20].copy_from_slice(&u64::MAX.to_le_bytes());
    assert!(read_error(&bytes).contains("the file is truncated"));
    // The file declares `u64::MAX` non-client events and contains none.
    let mut bytes = encode_binary(&History::default());
    let marks = 12 + 16 + 24 + 4;
    bytes[marks..marks + 8].copy_from_slice(&u64::MAX.to_le_bytes());
    recompute_checksums(&mut bytes);
    assert!(
        read_error(&bytes).contains("a nemesis or harness event is invalid"),
        "{}",
        read_error(&bytes)
    );
}

#[test]
fn an_unsupported_version_is_named_in_the_error() {
    let mut bytes = encode_binary(&History::default());
    bytes[8] = 3;
    assert!(read_error(&bytes).contains("format version 3"), "{}", read_error(&bytes));
}
