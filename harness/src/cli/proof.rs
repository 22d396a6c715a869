//! Implements `squall check --proof`, which writes a certificate of each object's verdict, and
//! `--verify`, which replays the certificate independently of the checker.
//!
//! A proof file is JSON lines: a header that identifies the history by length and checksum and
//! names the model, then one line per object. The verifier does not depend on how a proof was
//! found; see `checker/src/linearizability/replay.rs`.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use squall_checker::formats::interpret::with_returned_elements;
use squall_checker::history::History;
use squall_checker::history::parts::{cover, parts};
use squall_checker::judge::{Judgement, Judging, Traces, judge_with};
use squall_checker::linearizability::{ObjectProof, Proved, replay};
use squall_checker::model::ModelChoice;
use squall_checker::transactions::data::Transactions;
use squall_checker::transactions::{Level, LevelProof, all_of, replay as replay_level};
use squall_checker::verdict::Verdict;

use super::proof_gaps::{gaps, left_out_of_transactions};
use crate::codec;
use crate::exit::{self, usage};
use crate::options::history_file::{self, HistoryArgs};
use crate::plan::PROMISES;
use crate::report::stdout;
use crate::report::words::{plural, shown};

/// Format version of proof files.
const FORMAT: u32 = 1;

/// Model name that marks a proof of isolation levels.
const ISOLATION: &str = "isolation";

/// Model name that marks a proof of several workloads, with one line for each.
const WORKLOADS: &str = "workloads";

/// Size of the buffer for reading files.
const READ_BYTES: usize = 1 << 20;

/// The first line of a proof file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Header {
    squall_proof: u32,
    history: HistoryName,
    /// Name of the model that the history was checked against.
    model: String,
    /// Number of lines that follow, one per object.
    n_objects: usize,
    /// For isolation proofs, the model that the user named. It determines what increments return,
    /// or which level is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    named: Option<String>,
}

/// Identifies the history that a proof belongs to. Guards against mix-ups, not against forgery.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct HistoryName {
    /// Size of the history file.
    bytes: u64,
    /// The file's 64-bit FNV-1a hash, as 16 hexadecimal digits.
    fnv1a64: String,
    /// Number of operations parsed from the file.
    operations: usize,
}

impl HistoryName {
    fn of(path: &Path, history: &History) -> Result<HistoryName> {
        let unreadable = || format!("cannot reread `{}`", path.display());
        let mut file = File::open(path).with_context(unreadable)?;
        let (mut bytes, mut hash) = (0_u64, 0xcbf2_9ce4_8422_2325_u64);
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let read = file.read(&mut buffer).with_context(unreadable)?;
            if read == 0 {
                break;
            }
            bytes += read as u64;
            for byte in &buffer[..read] {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        Ok(HistoryName {
            bytes,
            fnv1a64: format!("{hash:016x}"),
            operations: history.operations.len(),
        })
    }
}

/// The proof of one workload's verdict.
#[derive(Debug, Serialize, Deserialize)]
struct Section {
    /// Name of the model that the workload was checked against.
    model: String,
    /// The model that the user named, as in [`ProofHeader`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    named: Option<String>,
    /// One proof per object or isolation level.
    proofs: Vec<Box<RawValue>>,
}

impl Section {
    /// Builds the proofs for every object of a checked history. Invariant models, which do not
    /// order operations, have no proofs.
    fn of(history: &History, judgement: &Judgement, judging: &Judging<'_>) -> Section {
        if let Some(levels) = &judgement.levels {
            let named = judging.model.map(|model| model.name().to_owned());
            return Section { model: ISOLATION.into(), named, proofs: raw(&levels.proofs()) };
        }
        let (examination, options) = (&judgement.examination, &judging.options);
        let model = examination.model;
        let section = |proofs| Section { model: model.name().into(), named: None, proofs };
        if model.is_invariant() {
            return section(Vec::new());
        }
        let returned = as_judged(history, model);
        let history = returned.as_ref().unwrap_or(history);
        let of_objects = |objects: &[_]| ObjectProof::of_all(history, model, objects, options);
        let mut proofs = of_objects(&examination.objects);
        // The result may come from another interpretation with the same verdict, such as a register
        // whose initial value is the first value read. The proof must fit the history as it is
        // reread.
        if replay(history, model, &proofs).is_err() {
            let judging = Judging { model: Some(model), options: *options };
            proofs =
                of_objects(&judge_with(history, Traces::Missing, &judging).examination.objects);
        }
        section(raw(&proofs))
    }
}

fn raw(proofs: &[impl Serialize]) -> Vec<Box<RawValue>> {
    let raw = |proof| RawValue::from_string(codec::json(proof)).expect("it was written as JSON");
    proofs.iter().map(raw).collect()
}

/// Splits a multi-workload history into the workloads for which the store declares a guarantee.
/// Returns `None` unless every operation belongs to a workload.
fn workloads(history: &History) -> Option<Vec<(String, History)>> {
    let parts = parts(history.header.as_ref()?).filter(|parts| cover(parts, history))?;
    let promised = parts.into_iter().filter(|part| !part.unpromised);
    let all = promised.map(|part| (part.workload.clone(), part.of(history)));
    Some(all.filter(|(_, own)| !own.operations.is_empty()).collect())
}

/// Writes a proof of every object's verdict in a checked history to `path`.
pub(super) fn store(
    path: &Path,
    history_path: &Path,
    history: &History,
    judgement: &Judgement,
    judging: &Judging<'_>,
) -> Result<()> {
    let Section { model, named, proofs } = match workloads(history) {
        Some(workloads) => {
            let judging = Judging { model: None, options: judging.options };
            let of = |(_, own): &(String, History)| {
                Section::of(own, &judge_with(own, Traces::Missing, &judging), &judging)
            };
            let sections: Vec<Section> = workloads.iter().map(of).collect();
            Section { model: WORKLOADS.into(), named: None, proofs: raw(&sections) }
        }
        None => Section::of(history, judgement, judging),
    };
    if ModelChoice::named(&model).is_some_and(ModelChoice::is_invariant) {
        return Err(usage(
            format!(
                "`--proof` is not supported for the model `{model}`, which checks invariants \
                 instead of ordering operations"
            ),
            "remove `--proof`; `squall check` prints the operations that demonstrate a violation",
        ));
    }
    let (history, n_objects) = (HistoryName::of(history_path, history)?, proofs.len());
    write(path, &Header { squall_proof: FORMAT, history, model, n_objects, named }, &proofs)
}

fn is_counter(model: &ModelChoice) -> bool {
    matches!(model, ModelChoice::Counter | ModelChoice::PlainCounter)
}

/// Returns the history as the checker sees it if its elements are the values that additions
/// returned, or `None` if it is checked unchanged.
fn as_judged(history: &History, model: ModelChoice) -> Option<History> {
    let may_be = !is_counter(&model) && ModelChoice::declared(history).is_none();
    may_be.then(|| with_returned_elements(history)).flatten()
}

fn write(path: &Path, header: &Header, proofs: &[impl Serialize]) -> Result<()> {
    let written = File::create(path).map(BufWriter::new).and_then(|mut out| {
        line(&mut out, header)?;
        proofs.iter().try_for_each(|proof| line(&mut out, proof))?;
        out.flush()
    });
    written.map_err(|error| {
        usage(format!("cannot write `{}`: {error}", path.display()), "choose a writable path")
    })
}

fn line(out: &mut impl Write, value: &impl Serialize) -> std::io::Result<()> {
    writeln!(out, "{}", codec::json(value))
}

/// Replays a proof against its history, prints the proven verdict and returns the exit code.
pub(super) fn verify(
    path: &Path,
    history_path: &Path,
    reading: &HistoryArgs,
    level: Option<Level>,
) -> Result<u8> {
    let (header, lines) = read(path)?;
    if ModelChoice::named(&header.model).is_none()
        && ![ISOLATION, WORKLOADS].contains(&&*header.model)
    {
        return Err(wrong(path, 1, &format!("unknown model `{}`", header.model)));
    }
    let readings = history_file::understand(history_path, reading)?;
    let history = &readings.main.history;
    history_file::refuse_unportable(history, "a proof")?;
    let name = HistoryName::of(history_path, history)?;
    if header.history != name {
        let what = format!(
            "the proof was written for a history with {} bytes, {} operations and checksum {}, \
             but `{}` has {} bytes, {} operations and checksum {}",
            header.history.bytes,
            header.history.operations,
            shown(&header.history.fnv1a64),
            history_path.display(),
            name.bytes,
            name.operations,
            name.fnv1a64
        );
        return Err(wrong(path, 1, &what));
    }
    let begins_empty = readings.initial_is_known;
    let (mut verdict, mut what) = if header.model == WORKLOADS {
        replay_workloads(path, history, level, &lines)?
    } else {
        let said = (header.model.as_str(), header.named.as_deref());
        replay_one(path, (history, begins_empty), said, level, &lines)?
    };
    if verdict != Verdict::Invalid {
        let model = ModelChoice::named(header.named.as_ref().unwrap_or(&header.model));
        for gap in gaps(&readings, model, level) {
            verdict = Verdict::Unknown;
            what.push_str(&format!("\n  not covered by the proof: {gap}"));
        }
    }
    let (word, code) = match verdict {
        Verdict::Valid => ("PROVED VALID", exit::VALID),
        Verdict::Invalid => ("PROVED INVALID", exit::INVALID),
        _ => ("NOT PROVED", exit::UNKNOWN),
    };
    stdout::print(&format!("{word}  {what}\n"));
    Ok(code)
}

/// Replays the proofs of several workloads, one per line, each against its declared isolation
/// level.
fn replay_workloads(
    path: &Path,
    history: &History,
    level: Option<Level>,
    lines: &[(u64, String)],
) -> Result<(Verdict, String)> {
    let workloads = workloads(history).filter(|all| all.len() == lines.len() && !all.is_empty());
    let workloads = workloads.ok_or_else(|| {
        wrong(path, 1, "the workloads in the proof do not match the workloads in the history")
    })?;
    let section = |(number, line): &(u64, String)| {
        let said =
            |error| wrong(path, *number, &format!("cannot parse the proof of a workload: {error}"));
        serde_json::from_str::<Section>(line).map_err(said)
    };
    let sections = lines.iter().map(section).collect::<Result<Vec<_>>>()?;
    let (mut verdicts, mut what) = (Vec::new(), plural(lines.len() as u64, "workload"));
    for (number, ((name, own), section)) in (2..).zip(workloads.iter().zip(sections)) {
        let declared = ModelChoice::declared(own).filter(|model| model.name() == section.model);
        let (verdict, said) = match declared.filter(|model| model.is_invariant()) {
            // An invariant needs no search, so it is simply checked again.
            Some(model) => {
                let judged = judge_with(own, Traces::Missing, &Judging::default());
                let verdict = worst(judged.examination.objects.iter().map(|it| it.verdict()));
                (verdict, format!("rechecked the invariant of the model {}", model.name()))
            }
            None => {
                let promised = own.header.as_ref().and_then(|header| header.extra.get(PROMISES));
                let level = level.or_else(|| promised?.as_str()?.parse().ok());
                let proofs = section.proofs.iter().map(|proof| (number, proof.get().to_owned()));
                let said = (section.model.as_str(), section.named.as_deref());
                replay_one(path, (own, true), said, level, &proofs.collect::<Vec<_>>())?
            }
        };
        verdicts.push(verdict);
        what.push_str(&format!("\n  {}: {said}", shown(name)));
    }
    Ok((worst(verdicts.into_iter()), what))
}

/// Returns invalid if any verdict is invalid, valid if there are verdicts and all are valid, and
/// otherwise unknown.
fn worst(verdicts: impl Iterator<Item = Verdict>) -> Verdict {
    let verdicts: Vec<Verdict> = verdicts.collect();
    if verdicts.contains(&Verdict::Invalid) {
        return Verdict::Invalid;
    }
    let is_valid = !verdicts.is_empty() && verdicts.iter().all(|it| *it == Verdict::Valid);
    if is_valid { Verdict::Valid } else { Verdict::Unknown }
}

/// Replays the proofs of one workload against the model that they name.
fn replay_one(
    path: &Path,
    (history, begins_empty): (&History, bool),
    (name, named): (&str, Option<&str>),
    level: Option<Level>,
    lines: &[(u64, String)],
) -> Result<(Verdict, String)> {
    let Some(model) = ModelChoice::named(name) else {
        let all = all_of(history, begins_empty).ok_or_else(|| {
            wrong(
                path,
                1,
                "the proof is about transactions, but the history contains other kinds of \
                 operations",
            )
        })?;
        let named = named.and_then(ModelChoice::named);
        let of_store = (named == Some(ModelChoice::Kv)).then_some(Level::STRICT_SERIALIZABLE);
        let all = match named.filter(is_counter) {
            Some(model) => all.with_additions_as(model == ModelChoice::Counter),
            None => all,
        };
        let (verdict, what) = replay_levels(path, &all, level.or(of_store), lines)?;
        return Ok(match left_out_of_transactions(history, begins_empty) {
            Some(gap) if verdict != Verdict::Invalid => {
                (Verdict::Unknown, format!("{what}\n  not covered by the proof: {gap}"))
            }
            _ => (verdict, what),
        });
    };
    let returned = as_judged(history, model);
    let proofs: Vec<ObjectProof> = parsed(path, lines)?;
    let objects = plural(proofs.len() as u64, "object");
    let (verdict, what) = match replay(returned.as_ref().unwrap_or(history), model, &proofs) {
        Ok(Proved::Valid) => (
            Verdict::Valid,
            format!(
                "{objects} checked against the model {name}: the proof gives a valid order for \
                 all operations"
            ),
        ),
        Ok(Proved::Invalid(invalid)) => (
            Verdict::Invalid,
            format!("{invalid} of {objects} not linearizable under the model {name}"),
        ),
        Ok(Proved::Open(what)) => (Verdict::Unknown, what),
        Err(error) => {
            // The header is line 1.
            let at = error.proof.and_then(|number| lines.get(number)).map_or(1, |(at, _)| *at);
            return Err(wrong(path, at, &error.why));
        }
    };
    Ok((verdict, shown(&what).to_string()))
}

/// Replays proofs of isolation levels, and derives the verdict for the required `level`.
fn replay_levels(
    path: &Path,
    all: &Transactions,
    level: Option<Level>,
    lines: &[(u64, String)],
) -> Result<(Verdict, String)> {
    let mut proved = Vec::new();
    for ((number, _), proof) in lines.iter().zip(parsed::<LevelProof>(path, lines)?) {
        let replayed = replay_level(all, &proof);
        proved.push(replayed.map_err(|error| wrong(path, *number, &error.to_string()))?);
    }
    let holds = |wanted: Level| {
        proved.iter().find_map(|&(level, holds)| match holds {
            true if level.implies(wanted) => Some(true),
            false if wanted.implies(level) => Some(false),
            _ => None,
        })
    };
    let verdict = match level.map(holds) {
        Some(Some(true)) => Verdict::Valid,
        Some(Some(false)) => Verdict::Invalid,
        None if holds(Level::STRICT_SERIALIZABLE) == Some(true) => Verdict::Valid,
        None if holds(Level::READ_COMMITTED) == Some(false) => Verdict::Invalid,
        _ => Verdict::Unknown,
    };
    let named = |wanted: bool| {
        let levels = proved.iter().filter(|(_, holds)| *holds == wanted);
        let names: Vec<String> =
            levels.map(|(level, _)| format!("{} ({level})", level.title())).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    };
    Ok((
        verdict,
        format!("isolation levels satisfied: {}; violated: {}", named(true), named(false)),
    ))
}

/// Parses the lines after the header as proofs.
fn parsed<T: for<'de> Deserialize<'de>>(path: &Path, lines: &[(u64, String)]) -> Result<Vec<T>> {
    let parsed = lines.iter().map(|(number, line)| {
        codec::from_json(line).map_err(|error| {
            wrong(path, *number, &format!("cannot parse the proof of an object: {error}"))
        })
    });
    parsed.collect()
}

fn wrong(path: &Path, line: u64, what: &str) -> anyhow::Error {
    let hint =
        "verify a proof against the history file that it was written for, with the same options";
    usage(
        format!("`{}`, line {line}: this proof is not valid: {}", path.display(), shown(what)),
        hint,
    )
}

/// Maximum length of a proof line, enough to order about 25 million operations on one key.
const LINE_BYTES_MAX: u64 = 256 << 20;

fn read(path: &Path) -> Result<(Header, Vec<(u64, String)>)> {
    let file = File::open(path)
        .map_err(|error| usage(format!("cannot read `{}`: {error}", path.display()), ""))?;
    let (mut source, mut number) = (BufReader::with_capacity(READ_BYTES, file), 0);
    let mut next = || -> Result<Option<(u64, String)>> {
        number += 1;
        let line = codec::read_line(&mut source, LINE_BYTES_MAX);
        let line = line.map_err(|error| wrong(path, number, &error.to_string()))?;
        Ok(line.map(|line| (number, line)))
    };
    let (_, first) = next()?.ok_or_else(|| wrong(path, 1, "the file is empty"))?;
    let header: Header = codec::from_json(&first)
        .map_err(|error| wrong(path, 1, &format!("cannot parse the header: {error}")))?;
    if header.squall_proof != FORMAT {
        return Err(wrong(
            path,
            1,
            &format!(
                "unknown format version {}; this version of Squall reads format {FORMAT}",
                header.squall_proof
            ),
        ));
    }
    let mut proofs = Vec::new();
    while let Some((number, line)) = next()? {
        if proofs.len() == header.n_objects {
            let what =
                format!("the header declares {} objects, but the file contains more", proofs.len());
            return Err(wrong(path, number, &what));
        }
        proofs.push((number, line));
    }
    if proofs.len() != header.n_objects {
        let what = format!(
            "the header declares {} objects, but the file contains {}",
            header.n_objects,
            proofs.len()
        );
        return Err(wrong(path, 1, &what));
    }
    Ok((header, proofs))
}
