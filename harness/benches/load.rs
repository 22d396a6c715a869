//! Measures how long a saved history takes to load from JSON Lines and from the binary
//! `history.sqh`: `cargo bench -p squall --bench load`. The goal is for the binary format to load
//! at least five times faster.

use std::fs::File;
use std::path::PathBuf;
use std::sync::OnceLock;

use divan::Bencher;
use divan::counter::ItemsCount;
use squall_checker::formats::{ChunkOptions, ReadOptions, read};
use squall_checker::history::History;
use squall_checker::history::binary::write_binary;
use squall_checker::history::event::EventType;
use squall_checker::history::write::{OperationLine, OperationLineValue, write_operation};

const OPERATIONS: u64 = 1_000_000;
const CLIENTS: u64 = 20;
const KEYS: [&str; 5] = ["k1", "k2", "k3", "k4", "k5"];
const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// Paths of the same history in both formats, in a temporary directory.
struct SavedHistory {
    dir: PathBuf,
    lines: PathBuf,
    binary: PathBuf,
}

static SAVED: OnceLock<SavedHistory> = OnceLock::new();

fn main() {
    let saved = SAVED.get_or_init(save_history);
    divan::main();
    std::fs::remove_dir_all(&saved.dir).expect("the folder was made here");
}

/// Saves a history of alternating, overlapping reads and writes in both formats.
fn save_history() -> SavedHistory {
    let mut lines = Vec::new();
    let mut index = 0;
    let mut add = |kind: EventType, operation: u64| {
        let is_read = operation.is_multiple_of(2);
        let value = match kind {
            EventType::Invoke if is_read => OperationLineValue::Null,
            _ if is_read => OperationLineValue::Number((operation / CLIENTS) as i64),
            _ => OperationLineValue::Number(operation as i64),
        };
        let line = OperationLine {
            index,
            time_ns: 1_000_000_000 + index * 700,
            kind,
            process: operation % CLIENTS,
            f: if is_read { "read" } else { "write" },
            key: Some(KEYS[(operation % 5) as usize]),
            value,
            node: Some(NODES[(operation % 4) as usize]),
            error: None,
        };
        write_operation(&mut lines, &line);
        index += 1;
    };
    for operation in 0..OPERATIONS + CLIENTS / 2 {
        if operation < OPERATIONS {
            add(EventType::Invoke, operation);
        }
        if let Some(earlier) = operation.checked_sub(CLIENTS / 2) {
            add(EventType::Ok, earlier);
        }
    }
    let dir = std::env::temp_dir().join(format!("squall-load-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("the temporary folder can be written");
    let saved =
        SavedHistory { lines: dir.join("history.jsonl"), binary: dir.join("history.sqh"), dir };
    std::fs::write(&saved.lines, &lines).expect("there is room");
    let history = History::read(&lines[..]).expect("the lines are those of a run");
    let mut file = File::create(&saved.binary).expect("the folder can be written");
    write_binary(&history, &mut file).expect("there is room");
    saved
}

/// Thread counts to measure. Squall itself uses one thread per CPU.
const THREADS: [usize; 2] = [1, 2];

fn bench_load(bencher: Bencher<'_, '_>, threads: usize, path: impl Fn(&SavedHistory) -> &PathBuf) {
    let path = path(SAVED.get().expect("they are saved first"));
    let options =
        ReadOptions { chunking: ChunkOptions::with_threads(threads), ..ReadOptions::default() };
    bencher.counter(ItemsCount::new(OPERATIONS)).bench(|| {
        let file = File::open(path).expect("it was saved");
        let history = read(file, &options).expect("it is a history").history;
        assert_eq!(history.operations.len() as u64, OPERATIONS);
        history
    });
}

#[divan::bench(sample_count = 20, args = THREADS)]
fn lines(bencher: Bencher<'_, '_>, threads: usize) {
    bench_load(bencher, threads, |saved| &saved.lines);
}

#[divan::bench(sample_count = 20, args = THREADS)]
fn binary(bencher: Bencher<'_, '_>, threads: usize) {
    bench_load(bencher, threads, |saved| &saved.binary);
}
