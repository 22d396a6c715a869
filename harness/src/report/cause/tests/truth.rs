//! Checks every figure of a report, and every fact that its sentences state, against a simulated
//! store that knows the truth.

use std::collections::BTreeMap;

use regex::Regex;
use serde_json::Value;
use squall_checker::check::{CheckOptions, NodeTraceAvailability};
use squall_checker::formats::{EdnValue, ReadOptions, read_interpretations};
use squall_checker::model::ModelChoice;
use squall_checker::verdict::Verdict;

use super::simulated_store::{FinalMark, Objects, SimulatedStore, TrueRead, TrueWrite};
use crate::report::{HtmlReportInputs, Report, ReportSections};

/// Returns the report on a history, and the first sentence of its page.
fn check(text: &str, model: Option<&str>) -> (Report, String) {
    let options = ReadOptions { initial: EdnValue::parse("nil"), ..ReadOptions::default() };
    let file = read_interpretations(text.as_bytes(), None, &options, None).unwrap().interpretations;
    let options = CheckOptions {
        model: model.map(|it| ModelChoice::from_name(it).unwrap()),
        ..Default::default()
    };
    let sections = ReportSections { latencies: false, pictures: false };
    let report =
        Report::from_file(&file, NodeTraceAvailability::Missing, (&options, None), sections);
    let inputs =
        HtmlReportInputs { history: &file.main.history, traces: None, folder: None, named: "h" };
    let timeline = inputs.history.timeline();
    let summary = crate::report::content::ReportContent::new(&report, &inputs, timeline).to_json();
    let sentence = serde_json::from_str::<Value>(&summary).unwrap()["sentence"].to_string();
    (report, sentence)
}

/// A kind of sentence, and whether the values that its pattern captures are true of a key.
type Claim = (&'static str, fn(&KeyTruth<'_>, &[&str]) -> bool);

struct KeyTruth<'a> {
    writes: Vec<&'a TrueWrite>,
    reads: Vec<&'a TrueRead>,
}

impl KeyTruth<'_> {
    fn write(&self, value: &str) -> Option<&TrueWrite> {
        self.writes.iter().copied().find(|it| it.value.is_some() && it.value == value.parse().ok())
    }

    fn reads_on(&self, node: &str) -> impl Iterator<Item = &TrueRead> {
        self.reads.iter().copied().filter(move |it| it.node == node)
    }
}

fn has(read: &TrueRead, value: &str) -> bool {
    read.values.iter().any(|it| it.to_string() == value)
}

const CLAIMS: [Claim; 12] = [
    (r"the (?:write|add) of (\d+)(?: that n\d \w+)? is lost", |key, it| {
        key.write(it[0]).is_some_and(|it| it.is_dropped)
    }),
    (r"the delete(?: that n\d \w+)? is lost", |key, _| {
        key.writes.iter().any(|it| it.value.is_none() && it.is_dropped)
    }),
    (r"the (?:write|add) of (\d+) that (n\d) acknowledged", |key, it| {
        key.write(it[0]).is_some_and(|write| write.node == it[1] && write.acknowledged_ns.is_some())
    }),
    (r"of (\d+) that n\d \w+ is lost on all nodes that served clients", |key, it| {
        let has_lost =
            |node: &&str| key.reads_on(node).last().is_some_and(|read| !has(read, it[0]));
        key.reads
            .iter()
            .map(|it| it.node)
            .chain(key.writes.iter().map(|it| it.node))
            .all(|it| has_lost(&it))
    }),
    (r"(n\d) served (?:a stale|the older|a result without)", |key, it| {
        key.reads_on(it[0]).any(|read| read.is_behind)
    }),
    (r"(n\d) later showed the (?:write|add) of (\d+)", |key, it| {
        key.reads_on(it[0]).any(|read| has(read, it[1]))
    }),
    (r"process (\d+) finished writing (\d+) at", |key, it| {
        key.write(it[1]).is_some_and(|write| {
            write.process.to_string() == it[0] && write.acknowledged_ns.is_some()
        })
    }),
    (r"is missing (\d+), although process (\d+) had finished adding", |key, it| {
        key.write(it[0]).is_some_and(|write| {
            write.process.to_string() == it[1] && write.acknowledged_ns.is_some()
        })
    }),
    (r"(\w+) is the older value: the register held it before any write", |_, _| false),
    (r"(\d+) is the older value: process [^;]* began writing (\d+)", |key, it| {
        let position =
            |value: &str| key.writes.iter().position(|it| it.value == value.parse().ok());
        position(it[0]).is_some() && position(it[0]) < position(it[1])
    }),
    (r"(\d+)[^;:]*(?:no client (?:ever )?wrote|no client added|no write had stored)", |key, _| {
        key.reads.iter().any(|it| it.is_corrupt)
    }),
    (r"(n\d) served the result that revealed the violation", |key, it| {
        key.reads_on(it[0]).next().is_some()
    }),
];

/// Returns what the report on the history of `seed` gets wrong, and counts what it claims.
fn find_falsehood(
    seed: u64,
    patterns: &[Regex],
    counts: &mut BTreeMap<&'static str, u64>,
) -> Result<(), String> {
    let store = SimulatedStore::run(seed);
    let model = match store.objects {
        Objects::Registers => "cas-register",
        Objects::Sets => "set",
        _ => "kv",
    };
    let (report, headline) = check(&store.text(), Some(model));
    let files = report.files();
    let json: Value = serde_json::from_str(&files.verdict).unwrap();
    let mut claim = |name: &'static str, is_made: bool, is_true: bool| {
        *counts.entry(name).or_default() += u64::from(is_made);
        (!is_made || is_true).then_some(()).ok_or_else(|| format!("{name}\n{}", files.report))
    };
    let figure =
        |kind: &str, field: &str| json["damage"][kind][field].as_u64().unwrap_or(0) as usize;
    let acknowledged = || store.writes.iter().filter(|it| it.acknowledged_ns.is_some());
    let (n_lost, n_dropped) =
        (figure("lost_writes", "count"), acknowledged().filter(|it| it.is_dropped).count());
    claim(
        "lost",
        n_lost > 0,
        n_lost <= n_dropped && figure("lost_writes", "of") == acknowledged().count(),
    )?;
    claim("exactly lost", json["damage"]["lost_writes"]["at_least"] == false, n_lost == n_dropped)?;
    let is_collection = matches!(store.objects, Objects::Sets | Objects::Lists);
    let must_be_exact = is_collection && store.mark != FinalMark::Absent && n_dropped > 0;
    claim("all losses of a collection", must_be_exact, n_lost == n_dropped)?;
    let late = || store.reads.iter().filter(|it| !it.missed.is_empty());
    let n_stale = figure("stale_reads", "count");
    claim(
        "stale",
        n_stale > 0,
        n_stale <= store.reads.iter().filter(|it| it.is_behind).count()
            && figure("stale_reads", "of") == store.reads.len(),
    )?;
    let ages_ns = late().flat_map(|it| {
        it.missed.iter().map(|at| it.span_ns.0 - store.writes[*at].acknowledged_ns.unwrap())
    });
    claim(
        "age",
        n_stale > 0,
        figure("stale_reads", "max_age_ns") as u64 <= ages_ns.max().unwrap_or(0),
    )?;
    let text = files.report.split_whitespace().collect::<Vec<_>>().join(" ");
    claim(
        "lag",
        [" was stale", " were stale", "a stale value"].iter().any(|it| text.contains(it)),
        store.lags,
    )?;
    let n_corrupt = store.reads.iter().filter(|it| it.is_corrupt).count();
    claim(
        "unwritten",
        n_corrupt + figure("unwritten_values", "count") > 0,
        figure("unwritten_values", "count") == n_corrupt,
    )?;

    let truth = |key: &Value| KeyTruth {
        writes: store
            .writes
            .iter()
            .filter(|it| key.as_str().is_none_or(|key| it.key == key))
            .collect(),
        reads: store
            .reads
            .iter()
            .filter(|it| key.as_str().is_none_or(|key| it.key == key))
            .collect(),
    };
    let (witness, kinds) = (&json["witness"], ["unwritten_values", "lost_writes", "stale_reads"]);
    let examples = kinds.map(|kind| &json["damage"][kind]["counterexample"]);
    let own = format!(
        "{headline}; {}; {}; {}",
        witness["sentence"], witness["because"], json["cause"]["nodes"]
    );
    let key = report
        .judgement
        .witness
        .as_ref()
        .and_then(|it| it.object_type_and_name().1)
        .filter(|it| !it.contains(','));
    let statements = examples.iter().map(|it| (it["sentence"].to_string(), it["key"].clone()));
    for (sentences, key) in statements.chain([(own, key.into())]) {
        for ((name, is_true), pattern) in CLAIMS.iter().zip(patterns) {
            for found in pattern.captures_iter(&sentences) {
                let parts: Vec<&str> =
                    found.iter().skip(1).flatten().map(|it| it.as_str()).collect();
                claim(name, true, is_true(&truth(&key), &parts))?;
            }
        }
    }
    let lost = examples[1];
    let is_dropped = |it: &&TrueWrite| it.is_dropped && it.value == lost["value"].as_u64();
    claim("example of a loss", n_lost > 0, truth(&lost["key"]).writes.iter().any(is_dropped))?;
    let worst = examples[..2].iter().find(|it| !it.is_null()).filter(|_| !witness.is_null());
    claim(
        "worst first",
        worst.is_some(),
        worst.is_some_and(|it| it["sentence"] == witness["sentence"]),
    )?;
    let revealed = examples[0].as_object().and(json["cause"]["nodes"].as_str());
    let is_corrupt_there =
        |it: &TrueRead| it.is_corrupt && revealed.is_some_and(|text| text.starts_with(it.node));
    claim(
        "node of an unwritten value",
        revealed.is_some(),
        store.reads.iter().any(is_corrupt_there),
    )?;
    let cause_ns = json["cause"]["likely_fault"]["from_ns"].as_u64();
    claim("cause first", cause_ns.is_some(), cause_ns <= json["broke_ns"][1].as_u64())?;
    if let Some((_, lines)) = files.witness.as_ref().filter(|_| worst.is_some()) {
        claim(
            "the witness is invalid alone",
            true,
            check(lines, Some(model)).0.judgement.verdict == Verdict::Invalid,
        )?;
    }
    for guarantee in json["cause"]["weaker_guarantees"].as_array().into_iter().flatten() {
        let findings = check(&store.text(), guarantee.as_str()).0.judgement.findings;
        let own = findings.iter().filter(|it| it.rule.as_str() == *guarantee).map(|it| it.verdict);
        claim("weaker guarantee", true, own.eq([Verdict::Valid]))?;
    }
    Ok(())
}

fn assert_no_falsehood(n_histories: u64) {
    let (patterns, mut counts) = (CLAIMS.map(|it| Regex::new(it.0).unwrap()), BTreeMap::new());
    let false_ones = (0..n_histories)
        .filter_map(|seed| Some((seed, find_falsehood(seed, &patterns, &mut counts).err()?)));
    let false_ones: Vec<String> =
        false_ones.map(|(seed, what)| format!("seed {seed}: {what}")).collect();
    assert!(
        false_ones.is_empty(),
        "{} are false:\n{}",
        false_ones.len(),
        false_ones[..false_ones.len().min(12)].join("\n")
    );
    let rare: Vec<_> = counts.iter().filter(|(_, n)| **n < n_histories / 400).collect();
    assert!(rare.is_empty() && counts.len() >= 22, "too few claims to tell: {counts:#?}");
}

#[test]
#[ignore = "slow: explains many simulated histories"]
fn no_figure_or_sentence_is_false() {
    assert_no_falsehood(400);
}

#[test]
#[ignore = "nightly: takes minutes"]
fn no_figure_or_sentence_is_false_in_ten_thousand_histories() {
    assert_no_falsehood(10_000);
}
