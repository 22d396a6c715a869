//! Tests that the fast path for transaction files, which builds no `History`, gives the same
//! verdict and witness as the general path, in every format and on damaged files.

#[path = "../../benches/transactions/simulate.rs"]
mod simulate;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use simulate::{SimulationSize, StoreIsolation, WriteStyle, simulate};
use squall_checker::check::damage::Damage;
use squall_checker::check::{CheckOptions, CheckResult, NodeTraceAvailability, Rule};
use squall_checker::files::{check_interpretations, check_transaction_file};
use squall_checker::formats::{self, ReadOptions};
use squall_checker::history::History;
use squall_checker::transactions::IsolationLevel;
use squall_checker::verdict::Verdict;

/// Formats the user-visible parts of a check result for comparison.
fn summarize(result: CheckResult, notes: &[String]) -> String {
    let CheckResult { verdict, findings, notes: more, levels, .. } = result;
    assert!(
        levels.is_some() || verdict == Verdict::Unknown,
        "only a withdrawn verdict has no levels"
    );
    let violations = levels.map(|levels| levels.violations);
    format!("{verdict:?}\n{findings:#?}\n{notes:?} {more:?}\n{violations:#?}")
}

/// Checks a file through its `History`. Returns `None` if it cannot be parsed or has no levels.
fn check_via_history(text: &[u8], level: Option<IsolationLevel>) -> Option<String> {
    let read = formats::read_interpretations(text, None, &ReadOptions::default(), None).ok()?;
    let check_options = CheckOptions::default();
    let all = &read.interpretations;
    let result = check_interpretations(all, NodeTraceAvailability::Missing, &check_options, level);
    let is_withdrawn = result.findings.iter().any(|it| it.rule == Rule::Interpretation);
    let damage = describe_damage(&all.main.history, result.verdict);
    (result.levels.is_some() || is_withdrawn).then(|| summarize(result, &read.notes) + &damage)
}

/// Checks a file through the fast path. Returns `None` if it needs the general parsers.
fn check_via_fast_path(text: &[u8], level: Option<IsolationLevel>) -> Option<(Verdict, String)> {
    let file = squall_checker::files::read_transactions(text, false)?;
    let notes = file.notes.clone();
    let (result, history) = check_transaction_file(file, &CheckOptions::default(), level);
    let damage = describe_damage(&history, result.verdict);
    Some((result.verdict, summarize(result, &notes) + &damage))
}

/// Lists the lines of the lost writes and of the stale reads of an invalid history.
fn describe_damage(history: &History, verdict: Verdict) -> String {
    if verdict != Verdict::Invalid {
        return String::new();
    }
    let damage = Damage::count(history);
    let lost = Vec::from_iter(damage.lost().map(|it| it.write.invoke_line()));
    let stale = Vec::from_iter(damage.stale.iter().map(|it| it.read.invoke_line()));
    format!("lost {lost:?} of {}, stale {stale:?} of {}", damage.n_writes, damage.n_reads)
}

/// Converts JSON lines to EDN as Jepsen writes it.
fn to_edn(lines: &str) -> String {
    let mut edn = lines.replace("null", "nil").replace("\"type\":\"", "\"type\":\":");
    for name in ["time", "type", "process", "f", "value"] {
        edn = edn.replace(&format!("\"{name}\":"), &format!(":{name} "));
    }
    for (json, word) in [("\":invoke\"", ":invoke"), ("\":ok\"", ":ok"), ("\":info\"", ":info")] {
        edn = edn.replace(json, word);
    }
    let edn = edn.replace("\":fail\"", ":fail").replace("\"txn\"", ":txn");
    // Jepsen writes the time last.
    let moved = |line: &str| {
        let (time, rest) = line.strip_prefix("{:time ")?.split_once(',')?;
        Some(format!("{{{},:time {time}}}\n", rest.strip_suffix('}')?))
    };
    let edn: String = edn.lines().filter_map(moved).collect();
    ["r", "w", "append"]
        .iter()
        .fold(edn, |edn, f| edn.replace(&format!("[\"{f}\""), &format!("[:{f}")))
}

/// Divides all timestamps by `step`, so that some become equal.
fn with_ties(lines: &str, step: u64) -> String {
    let line = |line: &str| {
        let (time, rest) = line.strip_prefix("{\"time\":")?.split_once(',')?;
        let time: u64 = time.parse().ok()?;
        Some(format!("{{\"time\":{},{rest}\n", time / step))
    };
    lines.lines().filter_map(line).collect()
}

/// Turns the numbers returned by reads into strings, in about half of the completions.
fn with_quoted_reads(lines: &str, rng: &mut ChaCha8Rng) -> String {
    let line = |line: &str| {
        if !line.contains("\"ok\"") || rng.random_bool(0.5) {
            return format!("{line}\n");
        }
        let mut steps = line.split("[\"r\",");
        let mut quoted = steps.next().unwrap_or_default().to_owned();
        for step in steps {
            let (key, rest) = step.split_once(',').expect("a key has a value");
            let length = rest.find(']').expect("a step has an end");
            let (value, rest) = rest.split_at(length);
            let is_number = value.parse::<u32>().is_ok();
            quoted += &match is_number {
                true => format!("[\"r\",{key},\"{value}\"{rest}"),
                false => format!("[\"r\",{key},{value}{rest}"),
            };
        }
        quoted + "\n"
    };
    lines.lines().map(line).collect()
}

/// Changes, removes or duplicates a byte, or removes a line, once or twice.
fn damage_bytes(text: &mut Vec<u8>, rng: &mut ChaCha8Rng) {
    const BYTES: &[u8] = b"0123456789,,:[]{}\"\" \n\\;-.xnrw";
    for _ in 0..rng.random_range(1..=2) {
        let index = rng.random_range(0..text.len());
        match rng.random_range(0..5) {
            0 => drop(text.remove(index)),
            1 => text.insert(index, text[index]),
            2 => {
                let end = text[index..].iter().position(|byte| *byte == b'\n');
                let begin = text[..index].iter().rposition(|byte| *byte == b'\n');
                let end = end.map_or(text.len(), |end| index + end + 1);
                drop(text.drain(begin.map_or(0, |begin| begin + 1)..end));
            }
            // Change a digit, which usually keeps the file well formed.
            3 => {
                let digits: Vec<usize> =
                    (0..text.len()).filter(|&index| text[index].is_ascii_digit()).collect();
                if !digits.is_empty() {
                    let index = digits[rng.random_range(0..digits.len())];
                    text[index] = b'0' + rng.random_range(0..10);
                }
            }
            _ => text[index] = BYTES[rng.random_range(0..BYTES.len())],
        }
        if text.is_empty() {
            text.push(b'\n');
        }
    }
}

/// Generates a transaction file from `seed`, and returns whether it is damaged.
fn random_file(seed: u64) -> (Vec<u8>, bool) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let store =
        if rng.random_bool(0.5) { StoreIsolation::Serial } else { StoreIsolation::Snapshot };
    let work = [WriteStyle::Append, WriteStyle::Write, WriteStyle::Update][rng.random_range(0..3)];
    let size = SimulationSize {
        transactions: rng.random_range(2..15),
        clients: 3,
        keys: 2,
        writes_per_key: 6,
    };
    let mut lines = simulate(store, work, size, seed);
    if rng.random_bool(0.3) {
        lines = with_ties(&lines, rng.random_range(500..5_000));
    }
    if work != WriteStyle::Append && rng.random_bool(0.2) {
        lines = with_quoted_reads(&lines, &mut rng);
    }
    let mut text = match rng.random_range(0..4) {
        0 => to_edn(&lines),
        1 => format!("[{}]\n", lines.trim_end().replace('\n', ",\n")),
        _ => lines,
    };
    if rng.random_bool(0.1) {
        text.truncate(text.trim_end().len());
    }
    let mut bytes = text.into_bytes();
    let is_damaged = rng.random_bool(0.7);
    if is_damaged {
        damage_bytes(&mut bytes, &mut rng);
    }
    (bytes, is_damaged)
}

/// Returns the first line in which two summaries differ.
fn first_difference(fast: &str, general: Option<String>) -> String {
    let Some(general) = general else {
        return format!("refused by one reader, not by the other: {fast}");
    };
    let mut lines = fast.lines().zip(general.lines());
    let (fast, general) = lines.find(|(fast, general)| fast != general).unwrap_or_default();
    format!("{fast}\n{general}")
}

#[test]
fn the_fast_path_agrees_with_the_general_path() {
    let n = if std::env::var_os("SQUALL_LONG").is_some() { 100_000 } else { 1_500 };
    let levels = [None, None, Some(IsolationLevel::STRICT_SERIALIZABLE), "si".parse().ok()];
    let (mut n_valid, mut n_others, mut n_damaged) = (0, 0, 0);
    let mut differ = Vec::new();
    // The file of the last seed reads a list from a key that has no appends.
    for seed in (0..n).chain([3_398]) {
        let (text, is_damaged) = random_file(seed);
        let level = levels[(seed % 4) as usize];
        let file_text = || String::from_utf8_lossy(&text).into_owned();
        let Some((verdict, fast)) = check_via_fast_path(&text, level) else {
            assert!(
                is_damaged,
                "seed {seed} is left to the readers of histories:\n{}",
                file_text()
            );
            continue;
        };
        let general = check_via_history(&text, level);
        if general.as_ref() != Some(&fast) {
            differ.push(format!(
                "seed {seed}, level {level:?}:\n{}{}",
                file_text(),
                first_difference(&fast, general)
            ));
        }
        n_valid += usize::from(verdict == Verdict::Valid);
        n_others += usize::from(verdict != Verdict::Valid);
        n_damaged += usize::from(is_damaged);
    }
    assert!(
        differ.is_empty(),
        "{} files, such as {}",
        differ.len(),
        differ[..differ.len().min(3)].join("\n")
    );
    let n = n as usize;
    assert!(n_valid > n / 20 && n_others > n / 20 && n_damaged > n / 20, "{n_valid} {n_others}");
}
