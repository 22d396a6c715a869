//! `squall check --proof` and `--verify`: the judge's word on every object as a file, and its
//! replay without the judge.
//!
//! The file is JSON lines: a header that names the history by length and checksum and says by which
//! model it was judged, then one object per line. The verifier knows nothing of how a line was
//! found; see `checker/src/linearizability/replay.rs`.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use squall_checker::history::History;
use squall_checker::history::formats::interpret::with_returned_elements;
use squall_checker::history::parts::parts;
use squall_checker::judge::{Judgement, Judging, Traces, judge_with};
use squall_checker::linearizability::{ObjectProof, Proved, replay};
use squall_checker::model::ModelChoice;
use squall_checker::transactions::data::Transactions;
use squall_checker::transactions::{Level, LevelProof, all_of, replay as replay_level};

use crate::codec;
use crate::exit::{self, usage};
use crate::options::history_file::{self, HistoryArgs};
use crate::report::stdout;
use crate::report::words::{plural, shown};

/// Version of the file's format.
const FORMAT: u32 = 1;

/// What stands for the model in proofs of isolation levels.
const ISOLATION: &str = "isolation";

/// Bytes read at once.
const READ_BYTES: usize = 1 << 20;

/// The first line of a proof.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Header {
    squall_proof: u32,
    history: HistoryName,
    /// The model by which it was judged.
    model: String,
    /// How many objects follow, one per line.
    n_objects: usize,
    /// Of isolation levels: the model that was named. It says what increments return, or which
    /// level counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    named: Option<String>,
}

/// What tells one history from another: not a secret, a safeguard against mistaking files.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct HistoryName {
    /// Length of the file.
    bytes: u64,
    /// FNV-1a of the file, 64 bits, as 16 hexadecimal digits.
    fnv1a64: String,
    /// How many operations it was read as.
    operations: usize,
}

impl HistoryName {
    fn of(path: &Path, history: &History) -> Result<HistoryName> {
        let unreadable = || format!("read `{}` once more", path.display());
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

/// Writes what proves the verdict of every object of a judged history.
pub(super) fn store(
    path: &Path,
    history_path: &Path,
    history: &History,
    judgement: &Judgement,
    judging: &Judging<'_>,
) -> Result<()> {
    let options = &judging.options;
    if let Some(levels) = &judgement.levels {
        let header = Header {
            squall_proof: FORMAT,
            history: HistoryName::of(history_path, history)?,
            model: ISOLATION.to_owned(),
            n_objects: levels.proofs().len(),
            named: judging.model.map(|model| model.name().to_owned()),
        };
        return write(path, &header, &levels.proofs());
    }
    if history.header.as_ref().and_then(parts).is_some() {
        return Err(usage(
            "`--proof` is about one workload, and this history has several",
            "leave out `--proof`; `squall check` prints the operations that prove a violation",
        ));
    }
    let examination = &judgement.examination;
    let model = examination.model;
    if model.is_invariant() {
        return Err(usage(
            format!(
                "`--proof` writes orders of operations, which the model `{}` does not use",
                model.name()
            ),
            "leave out `--proof`; `squall check` prints the operations that prove a violation",
        ));
    }
    let returned = as_judged(history, model);
    let history = returned.as_ref().unwrap_or(history);
    let of_objects =
        |objects: &[_]| ObjectProof::of_all(history, examination.model, objects, options);
    let mut proofs = of_objects(&examination.objects);
    // The answer may be that of another reading, with the same verdict: a register that began with
    // what was read first, say. A proof is about the history as it is read again.
    if replay(history, model, &proofs).is_err() {
        let judging = Judging { model: Some(model), options: *options };
        proofs = of_objects(&judge_with(history, Traces::Missing, &judging).examination.objects);
    }
    let header = Header {
        squall_proof: FORMAT,
        history: HistoryName::of(history_path, history)?,
        model: examination.model.name().to_owned(),
        n_objects: proofs.len(),
        named: None,
    };
    write(path, &header, &proofs)
}

fn is_counter(model: &ModelChoice) -> bool {
    matches!(model, ModelChoice::Counter | ModelChoice::PlainCounter)
}

/// The history that a model judges, if its elements are what the additions returned.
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
        usage(
            format!("cannot write `{}`: {error}", path.display()),
            "choose a file that you can write",
        )
    })
}

fn line(out: &mut impl Write, value: &impl Serialize) -> std::io::Result<()> {
    writeln!(out, "{}", codec::json(value))
}

/// Replays a proof of a history, says what it proves, and returns the exit code.
pub(super) fn verify(
    path: &Path,
    history_path: &Path,
    reading: &HistoryArgs,
    level: Option<Level>,
) -> Result<u8> {
    let (header, lines) = read(path)?;
    let model = ModelChoice::named(&header.model);
    if model.is_none() && header.model != ISOLATION {
        return Err(wrong(path, 1, &format!("there is no model `{}`", header.model)));
    }
    let history = history_file::read(history_path, reading)?;
    let name = HistoryName::of(history_path, &history)?;
    if header.history != name {
        let what = format!(
            "its history has {} bytes, {} operations and checksum {}; `{}` has {} bytes, {} operations and checksum {}",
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
    let Some(model) = model else {
        let begins_empty = history.header.is_some() || reading.names_initial();
        let all = all_of(&history, begins_empty).ok_or_else(|| {
            wrong(path, 1, "it is about transactions, and the history has other operations")
        })?;
        let named = header.named.as_deref().and_then(ModelChoice::named);
        let of_store = (named == Some(ModelChoice::Kv)).then_some(Level::STRICT_SERIALIZABLE);
        let all = match named.filter(is_counter) {
            Some(model) => all.with_additions_as(model == ModelChoice::Counter),
            None => all,
        };
        return verify_levels(path, &all, level.or(of_store), &parsed(path, &lines)?);
    };
    let history = as_judged(&history, model).unwrap_or(history);
    let proofs: Vec<ObjectProof> = parsed(path, &lines)?;
    let objects = plural(proofs.len() as u64, "object");
    let (word, code, what) = match replay(&history, model, &proofs) {
        Ok(Proved::Valid) => (
            "PROVED VALID",
            exit::VALID,
            format!(
                "{objects} by the model {}: the order of all operations is valid",
                header.model
            ),
        ),
        Ok(Proved::Invalid(invalid)) => (
            "PROVED INVALID",
            exit::INVALID,
            format!("{invalid} of {objects} not linearizable by the model {}", header.model),
        ),
        Ok(Proved::Open(what)) => ("NOT PROVED", exit::UNKNOWN, what),
        Err(error) => {
            // The header is line 1.
            let at = error.proof.map_or(1, |number| number as u64 + 2);
            return Err(wrong(path, at, &error.why));
        }
    };
    stdout::print(&format!("{word}  {}\n", shown(&what)));
    Ok(code)
}

/// Replays the proofs of isolation levels.
fn verify_levels(
    path: &Path,
    all: &Transactions,
    level: Option<Level>,
    proofs: &[LevelProof],
) -> Result<u8> {
    let mut proved = Vec::new();
    for (number, proof) in (2..).zip(proofs) {
        let replayed = replay_level(all, proof);
        proved.push(replayed.map_err(|error| wrong(path, number, &error.to_string()))?);
    }
    let holds = |wanted: Level| {
        proved.iter().find_map(|&(level, holds)| match holds {
            true if level.implies(wanted) => Some(true),
            false if wanted.implies(level) => Some(false),
            _ => None,
        })
    };
    let (word, code) = match level.map(holds) {
        Some(Some(true)) => ("PROVED VALID", exit::VALID),
        Some(Some(false)) => ("PROVED INVALID", exit::INVALID),
        None if holds(Level::STRICT_SERIALIZABLE) == Some(true) => ("PROVED VALID", exit::VALID),
        None if holds(Level::READ_COMMITTED) == Some(false) => ("PROVED INVALID", exit::INVALID),
        _ => ("NOT PROVED", exit::UNKNOWN),
    };
    let named = |wanted: bool| {
        let levels = proved.iter().filter(|(_, holds)| *holds == wanted);
        let names: Vec<String> =
            levels.map(|(level, _)| format!("{} ({level})", level.title())).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    };
    stdout::print(&format!(
        "{word}  what holds: {}; what is broken: {}\n",
        named(true),
        named(false)
    ));
    Ok(code)
}

/// The lines after the header as proofs.
fn parsed<T: for<'de> Deserialize<'de>>(path: &Path, lines: &[(u64, String)]) -> Result<Vec<T>> {
    let parsed = lines.iter().map(|(number, line)| {
        codec::from_json(line).map_err(|error| {
            wrong(path, *number, &format!("this is not the proof of an object: {error}"))
        })
    });
    parsed.collect()
}

fn wrong(path: &Path, line: u64, what: &str) -> anyhow::Error {
    let hint = "a proof belongs to one history file, read with the same options as when the proof was written";
    usage(
        format!("`{}`, line {line}: this proof is not valid: {}", path.display(), shown(what)),
        hint,
    )
}

fn read(path: &Path) -> Result<(Header, Vec<(u64, String)>)> {
    let file = File::open(path)
        .map_err(|error| usage(format!("cannot read `{}`: {error}", path.display()), ""))?;
    let mut lines = (1..).zip(BufReader::with_capacity(READ_BYTES, file).lines());
    let mut next = || -> Result<Option<(u64, String)>> {
        let Some((number, line)) = lines.next() else { return Ok(None) };
        let line = line.map_err(|error| wrong(path, number, &error.to_string()))?;
        Ok(Some((number, line)))
    };
    let (_, first) = next()?.ok_or_else(|| wrong(path, 1, "the file is empty"))?;
    let header: Header = codec::from_json(&first)
        .map_err(|error| wrong(path, 1, &format!("this is not the header of a proof: {error}")))?;
    if header.squall_proof != FORMAT {
        return Err(wrong(
            path,
            1,
            &format!("unknown format {}; this program reads format {FORMAT}", header.squall_proof),
        ));
    }
    let mut proofs = Vec::new();
    while let Some((number, line)) = next()? {
        proofs.push((number, line));
    }
    if proofs.len() != header.n_objects {
        let what = format!(
            "the header announces {} objects, but {} follow",
            header.n_objects,
            proofs.len()
        );
        return Err(wrong(path, 1, &what));
    }
    Ok((header, proofs))
}
