//! Compares the checker with brute force on small random histories whose values repeat.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::super::definition;
use super::super::levels::judge_up_to;
use super::super::script::Script;
use super::history;
use crate::transactions::data::Transactions;
use crate::transactions::effort::Effort;
use crate::transactions::facts::Facts;
use crate::transactions::level::Isolation;
use crate::transactions::tests::definition::holds as usual_definition;
use crate::transactions::{Level, Levels, Options, replay};

/// Data type of the keys in a generated history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Object {
    Register,
    List,
    Counter,
}

/// A simulated store that runs random transactions and sometimes serves stale versions.
struct Store {
    chance: ChaCha8Rng,
    object: Object,
    /// Versions of each key as JSON text, oldest first.
    versions: Vec<Vec<String>>,
    next: u32,
}

impl Store {
    /// Returns a random micro-operation that modifies `key`, and the value that results from it.
    fn change(&mut self, key: &str, held: &str) -> (String, String) {
        let delete = (format!(r#"["delete","{key}"]"#), "null".to_owned());
        match self.object {
            _ if self.chance.random_bool(0.2) => delete,
            Object::Register => {
                let value = ["1", "2", "null"].choose(&mut self.chance).expect("a value");
                (format!(r#"["w","{key}",{value}]"#), (*value).to_owned())
            }
            Object::List => {
                self.next += 1;
                // Occasionally append a duplicate element.
                let value = if self.chance.random_bool(0.1) { 1 } else { self.next };
                let list = match held.strip_suffix(']') {
                    Some(list) => format!("{list},{value}]"),
                    None => format!("[{value}]"),
                };
                (format!(r#"["append","{key}",{value}]"#), list)
            }
            Object::Counter => {
                let held: i64 = held.parse().unwrap_or(0);
                (format!(r#"["inc","{key}",1]"#), (held + 1).to_string())
            }
        }
    }

    fn transaction(&mut self, process: usize, begin: u64, end: u64) -> String {
        let outcome = *["ok", "ok", "ok", "ok", "ok", "ok", "info", "fail"]
            .choose(&mut self.chance)
            .expect("an outcome");
        let staleness = [0.0, 0.3].choose(&mut self.chance).copied().expect("a number");
        let mut held: Vec<String> = Vec::new();
        for versions in &self.versions {
            let back = if self.chance.random_bool(staleness) { 2 } else { 1 };
            held.push(versions[versions.len().saturating_sub(back)].clone());
        }
        let (mut asked, mut answered) = (Vec::new(), Vec::new());
        for _ in 0..self.chance.random_range(1..=3) {
            let number = self.chance.random_range(0..self.versions.len());
            let key = ["x", "y"][number];
            if self.chance.random_bool(0.5) {
                // Each read may see a different point in time.
                let old = self.versions[number].choose(&mut self.chance).expect("a version");
                let seen = if self.chance.random_bool(staleness) { old } else { &held[number] };
                asked.push(format!(r#"["r","{key}",null]"#));
                answered.push(format!(r#"["r","{key}",{seen}]"#));
            } else {
                let (step, after) = self.change(key, &held[number].clone());
                held[number] = after;
                asked.push(step.clone());
                answered.push(step);
            }
        }
        if outcome == "ok" || self.chance.random_bool(0.3) {
            for (versions, held) in self.versions.iter_mut().zip(held) {
                if versions.last() != Some(&held) {
                    versions.push(held);
                }
            }
        }
        let text = |steps: Vec<String>| format!("[{}]", steps.join(","));
        format!("{process} {begin}-{end} {outcome} {} {}", text(asked), text(answered))
    }
}

pub(super) fn random(seed: u64, object: Object) -> Vec<String> {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let n = chance.random_range(2..=5);
    let n_keys = chance.random_range(1..=2);
    let versions = vec![vec!["null".to_owned()]; n_keys];
    let mut store = Store { chance, object, versions, next: 0 };
    let mut free_at = [0_u64; 3];
    let mut names = [0, 1, 2];
    let mut lines = Vec::new();
    for number in 0..n {
        let process = store.chance.random_range(0..3_usize);
        // Keep all timestamps distinct.
        let begin = 10 * (free_at[process] + store.chance.random_range(1..4)) + 2 * number;
        let end = begin + 10 * store.chance.random_range(0..5) + 1;
        free_at[process] = end / 10 + 1;
        let line = store.transaction(names[process], begin, end);
        // After an indeterminate outcome, the client continues with a new process id.
        names[process] += 3 * usize::from(line.contains(" info "));
        lines.push(line);
    }
    lines
}

/// Returns the number of histories per test, which `SQUALL_TRANSACTION_TRIES` overrides.
fn tries() -> u64 {
    let asked = std::env::var("SQUALL_TRANSACTION_TRIES").ok().and_then(|text| text.parse().ok());
    let usual = if std::env::var_os("SQUALL_LONG").is_some() { 20_000 } else { 150 };
    asked.unwrap_or(usual)
}

/// Asserts that every proof replays and that every violation has an explanation.
fn assert_proved(all: &Transactions, options: &Options<'_>, lines: &[String]) {
    let levels = Levels::of(all, options).expect("levels");
    for proof in levels.proofs() {
        let replayed = replay(all, &proof);
        assert!(replayed.is_ok(), "{replayed:?}: {proof:?}\n{}", lines.join("\n"));
    }
    for violation in &levels.violations {
        assert!(!violation.because.is_empty() && !violation.history.is_empty(), "{violation:?}");
    }
}

/// Asserts that the checker agrees with brute force. Returns the number of results that only the
/// checker left undecided.
fn compare(object: Object) -> usize {
    let mut n_open = 0;
    for seed in 0..tries() {
        let lines = random(seed, object);
        let all = history(&lines);
        let of_steps = Script::of(&all);
        let script = all.script.as_deref().unwrap_or(&of_steps);
        let options = Options::default().with_steps(10_000_000);
        let judged = judge_up_to(&all, script, &options, 0);
        let readings = script.read_as(true).zip(script.read_as(false)).map(<[Script; 2]>::from);
        assert_proved(&all, &options, &lines);
        for level in Level::all().filter(|level| level.isolation != Isolation::RepeatableRead) {
            let defined = |script: &Script| {
                definition::holds(&all, script, level, &mut Effort::endless()).expect("time")
            };
            let expected = match &readings {
                Some(readings) => readings.each_ref().map(defined),
                None => [defined(script); 2],
            };
            if all.script.is_none() && !all.writes_null() && Facts::of(&all).is_ok() {
                assert_eq!(usual_definition(&all, level), expected[0], "{}", lines.join("\n"));
            }
            match judged.answers.holds(level) {
                Some(holds) => {
                    assert_eq!([holds; 2], expected, "seed {seed}, {level}\n{}", lines.join("\n"))
                }
                None => n_open += usize::from(expected[0] == expected[1]),
            }
        }
    }
    n_open
}

#[test]
fn registers_whose_values_return_are_what_the_definition_says() {
    assert_eq!(compare(Object::Register), 0);
}

#[test]
fn lists_that_are_deleted_are_what_the_definition_says() {
    let n_open = compare(Object::List);
    assert!(n_open < 24 * tries() as usize / 4, "{n_open} answers are open");
}

#[test]
fn counters_are_what_the_definition_says() {
    let n_open = compare(Object::Counter);
    assert!(n_open < 24 * tries() as usize / 2, "{n_open} answers are open");
}
