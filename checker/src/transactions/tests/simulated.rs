//! Tests large simulated histories: there are no false positives at the level that a store
//! provides, and a single bad read is found.

#[path = "../../../benches/transactions/simulate.rs"]
pub(super) mod simulate;

use simulate::{SimulationSize, StoreIsolation, WriteStyle, simulate};

use super::scan;
use crate::transactions::level::IsolationLevel;
use crate::transactions::{IsolationReport, Options, verify_proof};

const SIZE: SimulationSize =
    SimulationSize { transactions: 1_000, clients: 20, keys: 10, writes_per_key: 64 };

fn check_levels(lines: &str) -> IsolationReport {
    let all = scan(lines);
    IsolationReport::check(&all, &Options::default()).expect("values are unique")
}

#[test]
fn a_simulated_store_satisfies_its_isolation_level() {
    for work in [WriteStyle::Append, WriteStyle::Write, WriteStyle::Update] {
        for seed in 0..8 {
            let serial = check_levels(&simulate(StoreIsolation::Serial, work, SIZE, seed));
            assert_eq!(
                serial.strongest,
                [IsolationLevel::STRICT_SERIALIZABLE],
                "{work:?}, seed {seed}"
            );
            let snapshot = check_levels(&simulate(StoreIsolation::Snapshot, work, SIZE, seed));
            let level = "strong-si".parse().expect("a level");
            assert_eq!(snapshot.holds(level), Some(true), "{work:?}, seed {seed}");
        }
    }
}

/// Smaller size for histories with repeated values, which take longer to check.
const SHORT: SimulationSize = SimulationSize { transactions: 300, ..SIZE };

/// Reduces every value modulo `n_values`, so that values repeat.
fn with_few_values(lines: &str, n_values: u32) -> String {
    let mut few = String::with_capacity(lines.len());
    let mut rest = lines;
    while let Some(at) = rest.find("[\"w\",").into_iter().chain(rest.find("[\"r\",")).min() {
        let end = at + rest[at..].find(']').expect("the end of a step");
        let begin = at + rest[at..end].rfind(',').expect("a value") + 1;
        few += &rest[..begin];
        few += &match rest[begin..end].parse::<u32>() {
            Ok(value) => (value % n_values).to_string(),
            Err(_) => rest[begin..end].to_owned(),
        };
        rest = &rest[end..];
    }
    few + rest
}

/// Asserts that every proof in `levels` replays against the history.
fn assert_proofs_replay(levels: &IsolationReport, lines: &str) {
    let all = scan(lines);
    for proof in levels.proofs() {
        let replayed = verify_proof(&all, &proof);
        assert!(replayed.is_ok(), "{replayed:?}: {proof:?}");
    }
}

#[test]
fn a_simulated_store_satisfies_its_level_with_repeated_values() {
    let few = SimulationSize { transactions: 60, clients: 8, ..SIZE };
    for (seed, n_values) in (0..).zip([2, 3, 5, 20]) {
        let lines = with_few_values(
            &simulate(StoreIsolation::Serial, WriteStyle::Write, SHORT, seed),
            n_values,
        );
        let serial = check_levels(&lines);
        assert_eq!(serial.strongest, [IsolationLevel::STRICT_SERIALIZABLE], "seed {seed}");
        assert_proofs_replay(&serial, &lines);
        let lines = with_few_values(
            &simulate(StoreIsolation::Snapshot, WriteStyle::Write, few, seed),
            n_values,
        );
        let snapshot = check_levels(&lines);
        let level = "strong-si".parse().expect("a level");
        assert_eq!(snapshot.holds(level), Some(true), "seed {seed}");
        assert_proofs_replay(&snapshot, &lines);
    }
}

/// Adds a register that is written twice in mid-history and then returns its first value.
#[test]
#[ignore = "a very large input"]
fn one_stale_read_is_found_among_repeated_values() {
    let alone = |time: u64, step: &str| {
        let line = |time: u64, kind: &str| {
            format!(r#"{{"time":{time},"type":"{kind}","process":900,"f":"txn","value":[{step}]}}"#)
        };
        [(time, line(time, "invoke")), (time + 1, line(time + 1, "ok"))]
    };
    for seed in 0..2 {
        let lines =
            with_few_values(&simulate(StoreIsolation::Serial, WriteStyle::Write, SHORT, seed), 4);
        let mut events: Vec<(u64, String)> = lines
            .lines()
            .map(|line| {
                let time = line["{\"time\":".len()..].split(',').next().expect("a time");
                (time.parse().expect("a number"), line.to_owned())
            })
            .collect();
        let half = events[events.len() / 2].0;
        events.extend(alone(half, r#"["w","z",1]"#));
        events.extend(alone(half + 50_000, r#"["w","z",2]"#));
        events.extend(alone(half + 100_000, r#"["r","z",1]"#));
        events.sort_by_key(|(time, _)| *time);
        let lines: String = events.into_iter().map(|(_, line)| line + "\n").collect();
        let levels = check_levels(&lines);
        assert_eq!(levels.holds(IsolationLevel::STRICT_SERIALIZABLE), Some(false), "seed {seed}");
        let violation = levels.violation_of(IsolationLevel::STRICT_SERIALIZABLE).expect("a reason");
        assert!(violation.transactions.len() <= 3, "{violation:?}");
        assert_proofs_replay(&levels, &lines);
    }
}

#[test]
fn snapshots_show_write_skew_sooner_or_later() {
    let is_skewed = |seed| {
        let levels =
            check_levels(&simulate(StoreIsolation::Snapshot, WriteStyle::Append, SIZE, seed));
        levels.holds("ser".parse().expect("a level")) == Some(false)
    };
    assert!((0..8).filter(|&seed| is_skewed(seed)).count() >= 6);
}

/// Removes the first element from one mid-history read of at least three elements.
#[test]
fn one_lost_element_is_found() {
    for seed in 0..8 {
        let lines = simulate(StoreIsolation::Serial, WriteStyle::Append, SIZE, seed);
        let half = lines.len() / 2;
        let (begin, end) = find_first_element(&lines[half..]).expect("a long list");
        let cut = format!("{}{}", &lines[..half + begin], &lines[half + end..]);
        let levels = check_levels(&cut);
        assert_eq!(levels.holds(IsolationLevel::STRICT_SERIALIZABLE), Some(false), "seed {seed}");
        assert!(levels.violations[0].transactions.len() <= 5, "{:?}", levels.violations);
    }
}

/// Returns the byte range of the first element and its comma in a read of three or more elements.
fn find_first_element(lines: &str) -> Option<(usize, usize)> {
    lines.match_indices("\"r\",").find_map(|(at, _)| {
        let end = at + lines[at..].find(']')?;
        let begin = at + lines[at..end].find(",[")? + 2;
        let is_long = lines[begin..end].matches(',').count() > 1;
        is_long.then(|| Some((begin, begin + lines[begin..end].find(',')? + 1)))?
    })
}
