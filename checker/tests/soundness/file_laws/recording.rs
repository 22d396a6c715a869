//! Records a run of the simulated store as a test would: with a coarse clock, and its rows in some order.

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;

use crate::oracle::{
    OPERATIONS_MAX, OracleOperation, OracleOutcome, SoundnessAction, is_linearizable_with,
};
use crate::simulate::{HistgenAction, HistgenOptions, NULL, simulate};
use crate::ties::intervals_prove_order;

/// The rows of a file. Times are ticks of the recorder's clock.
pub(super) struct RecordedRows {
    pub(super) operations: Vec<OracleOperation>,
    pub(super) clients: Vec<u32>,
    /// The order in which the operations began.
    pub(super) sequence_numbers: Vec<usize>,
    /// When each operation really began and ended.
    pub(super) exact_times_ns: Vec<[u64; 2]>,
    pub(super) tick_ns: u64,
    /// Whether no read was tampered with.
    pub(super) is_correct: bool,
}

impl RecordedRows {
    pub(super) fn generate(rng: &mut ChaCha8Rng) -> RecordedRows {
        let options = HistgenOptions {
            operations: rng.random_range(5..=OPERATIONS_MAX),
            clients: rng.random_range(1..=3),
            keys: rng.random_range(1..=2),
            unknown: 0.1,
            seed: rng.random(),
            ..HistgenOptions::default()
        };
        let tick_ns = *[1_000, 300_000, 1_000_000, 3_000_000].choose(rng).expect("a tick");
        let deleted = rng.random_range(2..6);
        let small = |value: i64| if value == NULL || value == deleted { 0 } else { value as i8 };
        let mut rows = Vec::from_iter(simulate(&options).operations.into_iter().enumerate());
        match rng.random_range(0..6) {
            0 => rows.shuffle(rng),
            1 => rows.reverse(),
            2 => rows.sort_by_key(|it| it.1.process),
            3 => rows.sort_by_key(|it| it.1.key),
            4 => rows.sort_by_key(|it| it.1.returned_ns),
            _ => {}
        }
        let mut operations = Vec::from_iter(rows.iter().map(|(_, it)| OracleOperation {
            action: match it.action {
                HistgenAction::Write(value) => {
                    SoundnessAction::Write(it.key as usize, small(value))
                }
                _ => SoundnessAction::Read(it.key as usize, small(it.observed)),
            },
            invoked_ns: it.invoked_ns / tick_ns,
            returned_ns: if it.is_unknown() { it.invoked_ns } else { it.returned_ns } / tick_ns,
            outcome: if it.is_unknown() {
                OracleOutcome::Unknown
            } else {
                OracleOutcome::Completed
            },
        }));
        let is_correct = rng.random() || !make_a_read_stale(&mut operations, rng);
        let (sequence_numbers, clients) = rows.iter().map(|it| (it.0, it.1.process)).unzip();
        let exact_times_ns = Vec::from_iter(rows.iter().map(|(_, it)| {
            [it.invoked_ns, if it.is_unknown() { it.invoked_ns } else { it.returned_ns }]
        }));
        RecordedRows { operations, clients, sequence_numbers, exact_times_ns, tick_ns, is_correct }
    }

    /// A cut last row may have been any operation, but only a read leaves all violations as they are.
    pub(super) fn proves_violation(&self, has_sequence_numbers: bool, is_cut: bool) -> bool {
        let (whole, cut) = self.operations.split_at(self.operations.len() - usize::from(is_cut));
        let is_ordered = |first: usize, then: usize| {
            let by_number = has_sequence_numbers
                && !is_cut
                && self.sequence_numbers[first] < self.sequence_numbers[then];
            self.clients[first] == self.clients[then]
                && (by_number || intervals_prove_order(&whole[first], &whole[then]))
        };
        cut.iter().all(|it| matches!(it.action, SoundnessAction::Read(..)))
            && !is_linearizable_with(whole, is_ordered)
    }
}

fn make_a_read_stale(operations: &mut [OracleOperation], rng: &mut ChaCha8Rng) -> bool {
    let actions = Vec::from_iter(operations.iter().map(|it| it.action.clone()));
    let first = rng.random_range(0..operations.len() / 2);
    operations[first..].iter_mut().any(|it| {
        let SoundnessAction::Read(key, value @ 1..) = &mut it.action else { return false };
        *value = (1..*value)
            .rfind(|older| actions.contains(&SoundnessAction::Write(*key, *older)))
            .unwrap_or(0);
        true
    })
}
