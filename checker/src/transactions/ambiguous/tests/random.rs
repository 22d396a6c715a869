//! Compares the checker with brute force on small random histories whose values repeat.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::super::brute_force;
use super::super::extended::MicroOpTable;
use super::super::levels::check_levels_with_brute_force_limit;
use super::parse_history;
use crate::transactions::budget::StepBudget;
use crate::transactions::data::TxnHistory;
use crate::transactions::facts::TxnFacts;
use crate::transactions::level::Isolation;
use crate::transactions::tests::reference::level_holds as reference_level_holds;
use crate::transactions::{IsolationLevel, IsolationReport, Options, verify_proof};

/// Data type of the keys in a generated history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GeneratedKeyType {
    Register,
    List,
    Counter,
}

/// A simulated store that runs random transactions and sometimes serves stale versions.
struct RepeatedValueStore {
    rng: ChaCha8Rng,
    key_type: GeneratedKeyType,
    /// Versions of each key as JSON text, oldest first.
    versions: Vec<Vec<String>>,
    next: u32,
}

impl RepeatedValueStore {
    /// Returns a random micro-operation that modifies `key`, and the value that results from it.
    fn random_update(&mut self, key: &str, current: &str) -> (String, String) {
        let delete = (format!(r#"["delete","{key}"]"#), "null".to_owned());
        match self.key_type {
            _ if self.rng.random_bool(0.2) => delete,
            GeneratedKeyType::Register => {
                let value = ["1", "2", "null"].choose(&mut self.rng).expect("a value");
                (format!(r#"["w","{key}",{value}]"#), (*value).to_owned())
            }
            GeneratedKeyType::List => {
                self.next += 1;
                // Occasionally append a duplicate element.
                let value = if self.rng.random_bool(0.1) { 1 } else { self.next };
                let list = match current.strip_suffix(']') {
                    Some(list) => format!("{list},{value}]"),
                    None => format!("[{value}]"),
                };
                (format!(r#"["append","{key}",{value}]"#), list)
            }
            GeneratedKeyType::Counter => {
                let current: i64 = current.parse().unwrap_or(0);
                (format!(r#"["inc","{key}",1]"#), (current + 1).to_string())
            }
        }
    }

    fn random_transaction(&mut self, process: usize, begin: u64, end: u64) -> String {
        let outcome = *["ok", "ok", "ok", "ok", "ok", "ok", "info", "fail"]
            .choose(&mut self.rng)
            .expect("an outcome");
        let staleness = [0.0, 0.3].choose(&mut self.rng).copied().expect("a number");
        let mut current: Vec<String> = Vec::new();
        for versions in &self.versions {
            let back = if self.rng.random_bool(staleness) { 2 } else { 1 };
            current.push(versions[versions.len().saturating_sub(back)].clone());
        }
        let (mut requests, mut responses) = (Vec::new(), Vec::new());
        for _ in 0..self.rng.random_range(1..=3) {
            let number = self.rng.random_range(0..self.versions.len());
            let key = ["x", "y"][number];
            if self.rng.random_bool(0.5) {
                // Each read may see a different point in time.
                let old = self.versions[number].choose(&mut self.rng).expect("a version");
                let seen = if self.rng.random_bool(staleness) { old } else { &current[number] };
                requests.push(format!(r#"["r","{key}",null]"#));
                responses.push(format!(r#"["r","{key}",{seen}]"#));
            } else {
                let (step, after) = self.random_update(key, &current[number].clone());
                current[number] = after;
                requests.push(step.clone());
                responses.push(step);
            }
        }
        if outcome == "ok" || self.rng.random_bool(0.3) {
            for (versions, current) in self.versions.iter_mut().zip(current) {
                if versions.last() != Some(&current) {
                    versions.push(current);
                }
            }
        }
        let text = |steps: Vec<String>| format!("[{}]", steps.join(","));
        format!("{process} {begin}-{end} {outcome} {} {}", text(requests), text(responses))
    }
}

pub(super) fn random_history(seed: u64, key_type: GeneratedKeyType) -> Vec<String> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let n = rng.random_range(2..=5);
    let n_keys = rng.random_range(1..=2);
    let versions = vec![vec!["null".to_owned()]; n_keys];
    let mut store = RepeatedValueStore { rng, key_type, versions, next: 0 };
    let mut free_at = [0_u64; 3];
    let mut names = [0, 1, 2];
    let mut lines = Vec::new();
    for number in 0..n {
        let process = store.rng.random_range(0..3_usize);
        // Keep all timestamps distinct.
        let begin = 10 * (free_at[process] + store.rng.random_range(1..4)) + 2 * number;
        let end = begin + 10 * store.rng.random_range(0..5) + 1;
        free_at[process] = end / 10 + 1;
        let line = store.random_transaction(names[process], begin, end);
        // After an indeterminate outcome, the client keeps its name in half of the histories.
        names[process] += 3 * usize::from(seed % 2 == 1 && line.contains(" info "));
        lines.push(line);
    }
    lines
}

/// Returns the number of histories per test, which `SQUALL_TRANSACTION_TRIES` overrides.
fn n_histories() -> u64 {
    let requested =
        std::env::var("SQUALL_TRANSACTION_TRIES").ok().and_then(|text| text.parse().ok());
    let default = if std::env::var_os("SQUALL_LONG").is_some() { 20_000 } else { 150 };
    requested.unwrap_or(default)
}

/// Asserts that every proof replays and that every violation has an explanation.
fn assert_proofs_replay(transactions: &TxnHistory, options: &Options<'_>, lines: &[String]) {
    let levels = IsolationReport::check(transactions, options).expect("levels");
    for proof in levels.proofs() {
        let replayed = verify_proof(transactions, &proof);
        assert!(replayed.is_ok(), "{replayed:?}: {proof:?}\n{}", lines.join("\n"));
    }
    for violation in &levels.violations {
        assert!(!violation.because.is_empty() && !violation.history.is_empty(), "{violation:?}");
    }
}

/// Asserts that the checker agrees with brute force. Returns the number of results that only the
/// checker left undecided.
fn compare_with_brute_force(key_type: GeneratedKeyType) -> usize {
    let mut n_undecided = 0;
    for seed in 0..n_histories() {
        let lines = random_history(seed, key_type);
        let transactions = parse_history(&lines);
        let of_steps = MicroOpTable::from_history(&transactions);
        let script = transactions.extended_ops.as_deref().unwrap_or(&of_steps);
        let options = Options::default().with_steps(10_000_000);
        let result = check_levels_with_brute_force_limit(&transactions, script, &options, 0);
        let readings = script
            .interpret_increment_responses(true)
            .zip(script.interpret_increment_responses(false))
            .map(<[MicroOpTable; 2]>::from);
        assert_proofs_replay(&transactions, &options, &lines);
        for level in
            IsolationLevel::all().filter(|level| level.isolation != Isolation::RepeatableRead)
        {
            let defined = |script: &MicroOpTable| {
                brute_force::level_holds_within_budget(
                    &transactions,
                    script,
                    level,
                    &mut StepBudget::unlimited(),
                )
                .expect("time")
            };
            let expected = match &readings {
                Some(readings) => readings.each_ref().map(defined),
                None => [defined(script); 2],
            };
            if transactions.extended_ops.is_none()
                && !transactions.writes_null()
                && TxnFacts::from_history(&transactions).is_ok()
            {
                assert_eq!(
                    reference_level_holds(&transactions, level),
                    expected[0],
                    "{}",
                    lines.join("\n")
                );
            }
            match result.results.holds(level) {
                Some(holds) => {
                    assert_eq!([holds; 2], expected, "seed {seed}, {level}\n{}", lines.join("\n"))
                }
                None => n_undecided += usize::from(expected[0] == expected[1]),
            }
        }
    }
    n_undecided
}

#[test]
fn registers_with_repeated_values_agree_with_brute_force() {
    assert_eq!(compare_with_brute_force(GeneratedKeyType::Register), 0);
}

#[test]
fn lists_with_deletes_agree_with_brute_force() {
    let n_undecided = compare_with_brute_force(GeneratedKeyType::List);
    assert!(n_undecided < 24 * n_histories() as usize / 4, "{n_undecided} answers are open");
}

#[test]
fn counters_agree_with_brute_force() {
    let n_undecided = compare_with_brute_force(GeneratedKeyType::Counter);
    assert!(n_undecided < 24 * n_histories() as usize / 2, "{n_undecided} answers are open");
}
