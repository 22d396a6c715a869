//! Implements `squall check --proof`, which writes a certificate of each object's verdict, and
//! `--verify`, which replays the certificate independently of the checker.
//!
//! A proof file is JSON lines: a header that identifies the history by length and checksum and
//! names the model, then one line per object. The verifier does not depend on how a proof was
//! found; see `checker/src/linearizability/verify_proof.rs`.

mod levels;

use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use squall_checker::check::{CheckOptions, CheckResult, NodeTraceAvailability, check_history_with};
use squall_checker::formats::interpret::use_add_results_as_elements;
use squall_checker::history::History;
use squall_checker::history::parts::covers_all_operations;
use squall_checker::invariants::is_invariant;
use squall_checker::linearizability::{self, ObjectProof, ProofConclusion};
use squall_checker::model::ModelChoice;
use squall_checker::stored::with_ties_in_row_order;
use squall_checker::transactions::{IsolationLevel, IsolationReport, extract_transactions};
use squall_checker::verdict::Verdict;

use self::levels::{verify_isolation_proofs, verify_sql_proofs};
use super::proof_gaps::{coverage_gaps, describe_cas_not_covered, describe_other_verdict};
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::support::codec;
use crate::support::console::formatting::{escape_text, plural};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};

/// Format version of proof files.
const FORMAT: u32 = 1;

/// Model name that marks a proof of isolation levels.
const ISOLATION: &str = "isolation";

/// Model name that marks a proof of the isolation levels of SQL transactions.
const SQL: &str = "sql";

/// The value of the proof header's `model` field if the proof covers several workloads, one per
/// line.
const WORKLOADS: &str = "workloads";

/// Size of the read buffer used to hash a history file.
const READ_BYTES: usize = 1 << 20;

/// The first line of a proof file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ProofHeader {
    squall_proof: u32,
    history: HistoryFingerprint,
    /// Name of the model that the history was checked against.
    model: String,
    /// Number of lines that follow, one per object.
    n_objects: usize,
    /// The `--model` option with which the history was checked; stored only in isolation proofs.
    /// Verification needs it to know what increments return and which level is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    named: Option<String>,
}

/// Identifies the history that a proof belongs to. Guards against mix-ups, not against forgery.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct HistoryFingerprint {
    /// Size of the history file.
    bytes: u64,
    /// The file's 64-bit FNV-1a hash, as 16 hexadecimal digits.
    fnv1a64: String,
    /// Number of operations parsed from the file.
    operations: usize,
}

impl HistoryFingerprint {
    fn compute(path: &Path, history: &History) -> Result<HistoryFingerprint> {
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
        Ok(HistoryFingerprint {
            bytes,
            fnv1a64: format!("{hash:016x}"),
            operations: history.operations.len(),
        })
    }
}

/// The proof of one workload's verdict.
#[derive(Debug, Serialize, Deserialize)]
struct WorkloadProof {
    /// Name of the model that the workload was checked against.
    model: String,
    /// The `--model` option with which the history was checked, if any. Verification needs it to
    /// know what increments return and which isolation level is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    named: Option<String>,
    /// One proof per object or isolation level.
    proofs: Vec<Box<RawValue>>,
}

impl WorkloadProof {
    /// Builds the proofs for a checked history. There are none if the model only checks an
    /// invariant, because such a check produces no order of operations.
    fn from_result(
        history: &History,
        result: &CheckResult,
        check_options: &CheckOptions<'_>,
    ) -> WorkloadProof {
        if let Some(proofs) = result.levels.as_ref().and_then(IsolationReport::sql_proofs) {
            return WorkloadProof { model: SQL.into(), named: None, proofs: to_raw_json(&proofs) };
        }
        if let Some(levels) = &result.levels {
            let named = check_options.model.map(|model| model.name().to_owned());
            return WorkloadProof {
                model: ISOLATION.into(),
                named,
                proofs: to_raw_json(&levels.proofs()),
            };
        }
        let (checked, options) = (&result.examination, &check_options.options);
        let model = checked.model;
        let section = |proofs| WorkloadProof { model: model.name().into(), named: None, proofs };
        if is_invariant(model) {
            return section(Vec::new());
        }
        let returned = rewrite_store_assigned_elements(history, model);
        let history = returned.as_ref().unwrap_or(history);
        let prove_objects =
            |objects: &[_]| ObjectProof::from_results(history, model, objects, options);
        let mut proofs = prove_objects(&checked.objects);
        // The result may come from another interpretation with the same verdict, such as a register
        // whose initial value is the first value read. The proof must fit the history as it is
        // reread.
        if linearizability::verify_proof(history, model, &proofs).is_err() {
            let check_options = CheckOptions { model: Some(model), options: *options };
            proofs = prove_objects(
                &check_history_with(history, NodeTraceAvailability::Missing, &check_options)
                    .examination
                    .objects,
            );
        }
        section(to_raw_json(&proofs))
    }
}

fn to_raw_json(proofs: &[impl Serialize]) -> Vec<Box<RawValue>> {
    let raw = |proof| {
        RawValue::from_string(codec::to_json(proof)).expect("a serialised proof is valid JSON")
    };
    proofs.iter().map(raw).collect()
}

/// Splits a history that mixes workloads into one `(workload name, history)` pair each. Skips
/// workloads for which the store guarantees nothing. Returns `None` if some operation belongs to no
/// workload.
fn split_workloads(history: &History) -> Option<Vec<(String, History)>> {
    let parts = history
        .header
        .as_ref()?
        .workload_parts()
        .filter(|parts| covers_all_operations(parts, history))?;
    let guaranteed = parts.iter().filter(|part| !part.unpromised);
    let transactions =
        guaranteed.map(|part| (part.workload.clone(), history.extract_workload(part)));
    Some(transactions.filter(|(_, own)| !own.operations.is_empty()).collect())
}

/// Writes a proof of every object's verdict in a checked history to `path`.
pub(in crate::cli) fn write_proof(
    path: &Path,
    history_path: &Path,
    history: &History,
    result: &CheckResult,
    check_options: &CheckOptions<'_>,
) -> Result<()> {
    let WorkloadProof { model, named, proofs } = match split_workloads(history) {
        Some(workloads) => {
            let check_options = CheckOptions { model: None, options: check_options.options };
            let prove_workload = |(_, own): &(String, History)| {
                WorkloadProof::from_result(
                    own,
                    &check_history_with(own, NodeTraceAvailability::Missing, &check_options),
                    &check_options,
                )
            };
            let sections: Vec<WorkloadProof> = workloads.iter().map(prove_workload).collect();
            WorkloadProof { model: WORKLOADS.into(), named: None, proofs: to_raw_json(&sections) }
        }
        None => WorkloadProof::from_result(history, result, check_options),
    };
    if ModelChoice::from_name(&model).is_some_and(is_invariant) {
        return Err(usage(
            format!(
                "`--proof` is not supported for the model `{model}`, which checks invariants \
                 instead of ordering operations"
            ),
            "remove `--proof`; `squall check` prints the operations that demonstrate a violation",
        ));
    }
    let (history, n_objects) = (HistoryFingerprint::compute(history_path, history)?, proofs.len());
    write_proof_file(
        path,
        &ProofHeader { squall_proof: FORMAT, history, model, n_objects, named },
        &proofs,
    )
}

fn is_counter_model(model: &ModelChoice) -> bool {
    matches!(model, ModelChoice::Counter | ModelChoice::PlainCounter)
}

/// Returns a copy of the history in which each `add` takes its own result as the added element.
/// This is for stores that generate the element themselves and return it; the checker does the
/// same. Returns `None` if the history needs no rewriting.
fn rewrite_store_assigned_elements(history: &History, model: ModelChoice) -> Option<History> {
    let may_be = !is_counter_model(&model) && ModelChoice::from_header(history).is_none();
    may_be.then(|| use_add_results_as_elements(history)).flatten()
}

fn write_proof_file(path: &Path, header: &ProofHeader, proofs: &[impl Serialize]) -> Result<()> {
    super::page::write_chosen_file(path, &mut |file| {
        let mut out = BufWriter::new(file);
        write_json_line(&mut out, header)?;
        proofs.iter().try_for_each(|proof| write_json_line(&mut out, proof))?;
        out.flush()
    })
}

fn write_json_line(out: &mut impl Write, value: &impl Serialize) -> std::io::Result<()> {
    writeln!(out, "{}", codec::to_json(value))
}

/// Replays a proof against its history, prints the proven verdict and returns the exit code.
pub(in crate::cli) fn verify_proof(
    path: &Path,
    history_path: &Path,
    history_args: &HistoryArgs,
    level: Option<IsolationLevel>,
) -> Result<u8> {
    let (header, lines) = read_proof_file(path)?;
    if ModelChoice::from_name(&header.model).is_none()
        && ![ISOLATION, SQL, WORKLOADS].contains(&&*header.model)
    {
        return Err(invalid_proof_error(path, 1, &format!("unknown model `{}`", header.model)));
    }
    let interpretations = history_file::read_history_interpretations(history_path, history_args)?;
    let history = &interpretations.main.history;
    history_file::ensure_history_is_exportable(history, "a proof")?;
    let name = HistoryFingerprint::compute(history_path, history)?;
    if header.history != name {
        let what = format!(
            "the proof was written for a history with {} bytes, {} operations and checksum {}, \
             but `{}` has {} bytes, {} operations and checksum {}",
            header.history.bytes,
            header.history.operations,
            escape_text(&header.history.fnv1a64),
            history_path.display(),
            name.bytes,
            name.operations,
            name.fnv1a64
        );
        return Err(invalid_proof_error(path, 1, &what));
    }
    let begins_empty = interpretations.initial_is_known;
    let (mut verdict, mut what) = if header.model == WORKLOADS {
        verify_all_workload_proofs(path, history, level, &lines)?
    } else {
        let model_names = (header.model.as_str(), header.named.as_deref());
        let verify = |history: &History| {
            verify_workload_proofs(path, (history, begins_empty), model_names, level, &lines)
        };
        verify(history).or_else(|error| {
            with_ties_in_row_order(history).and_then(|it| verify(&it).ok()).ok_or(error)
        })?
    };
    let mut gaps = if verdict == Verdict::Invalid { Vec::new() } else { coverage_gaps(history) };
    if gaps.is_empty() && verdict != Verdict::Unknown {
        let model = ModelChoice::from_name(header.named.as_ref().unwrap_or(&header.model));
        gaps.extend(describe_other_verdict(&interpretations, model, level, verdict));
    }
    for gap in gaps {
        verdict = Verdict::Unknown;
        what.push_str(&format!("\n  not covered by the proof: {gap}"));
    }
    let (label, code) = match verdict {
        Verdict::Valid => ("PROVED VALID", exit::VALID),
        Verdict::Invalid => ("PROVED INVALID", exit::INVALID),
        _ => ("NOT PROVED", exit::UNKNOWN),
    };
    stdout::print(&format!("{label}  {what}\n"));
    Ok(code)
}

/// Verifies a proof file that covers several workloads, one per line. Each is verified against the
/// isolation level declared for it. Returns the verdict and its explanation.
fn verify_all_workload_proofs(
    path: &Path,
    history: &History,
    level: Option<IsolationLevel>,
    lines: &[(u64, String)],
) -> Result<(Verdict, String)> {
    let workloads = split_workloads(history)
        .filter(|transactions| transactions.len() == lines.len() && !transactions.is_empty());
    let workloads = workloads.ok_or_else(|| {
        invalid_proof_error(
            path,
            1,
            "the workloads in the proof do not match the workloads in the history",
        )
    })?;
    let section = |(number, line): &(u64, String)| {
        let detail = |error| {
            invalid_proof_error(
                path,
                *number,
                &format!("cannot parse the proof of a workload: {error}"),
            )
        };
        serde_json::from_str::<WorkloadProof>(line).map_err(detail)
    };
    let sections = lines.iter().map(section).collect::<Result<Vec<_>>>()?;
    let (mut verdicts, mut what) = (Vec::new(), plural(lines.len() as u64, "workload"));
    for (number, ((name, own), section)) in (2..).zip(workloads.iter().zip(sections)) {
        let declared = ModelChoice::from_header(own).filter(|model| model.name() == section.model);
        let (verdict, detail) = match declared.filter(|it| is_invariant(*it)) {
            // An invariant needs no search, so it is simply checked again.
            Some(model) => {
                let result = check_history_with(
                    own,
                    NodeTraceAvailability::Missing,
                    &CheckOptions::default(),
                );
                let verdict =
                    combine_verdicts(result.examination.objects.iter().map(|it| it.verdict()));
                (verdict, format!("rechecked the invariant of the model {}", model.name()))
            }
            None => {
                let guaranteed =
                    own.header.as_ref().and_then(|header| header.settings.promises.as_ref());
                let level = level.or_else(|| guaranteed?.parse().ok());
                let proofs = section.proofs.iter().map(|proof| (number, proof.get().to_owned()));
                let detail = (section.model.as_str(), section.named.as_deref());
                verify_workload_proofs(
                    path,
                    (own, true),
                    detail,
                    level,
                    &proofs.collect::<Vec<_>>(),
                )?
            }
        };
        verdicts.push(verdict);
        what.push_str(&format!("\n  {}: {detail}", escape_text(name)));
    }
    Ok((combine_verdicts(verdicts.into_iter()), what))
}

/// Returns invalid if any verdict is invalid, valid if there are verdicts and all are valid, and
/// otherwise unknown.
fn combine_verdicts(verdicts: impl Iterator<Item = Verdict>) -> Verdict {
    let verdicts: Vec<Verdict> = verdicts.collect();
    if verdicts.contains(&Verdict::Invalid) {
        return Verdict::Invalid;
    }
    let is_valid = !verdicts.is_empty() && verdicts.iter().all(|it| *it == Verdict::Valid);
    if is_valid { Verdict::Valid } else { Verdict::Unknown }
}

/// Verifies the proofs of one workload, and returns the verdict and its explanation. `proof_model`
/// is the model named in the proof; `user_model` is the original `--model` option.
fn verify_workload_proofs(
    path: &Path,
    (history, store_starts_empty): (&History, bool),
    (proof_model, user_model): (&str, Option<&str>),
    level: Option<IsolationLevel>,
    lines: &[(u64, String)],
) -> Result<(Verdict, String)> {
    if proof_model == SQL {
        return verify_sql_proofs(path, history, level, lines);
    }
    let Some(model) = ModelChoice::from_name(proof_model) else {
        let transactions = extract_transactions(history, store_starts_empty).ok_or_else(|| {
            invalid_proof_error(
                path,
                1,
                "the proof is about transactions, but the history contains other kinds of \
                 operations",
            )
        })?;
        let user_model = user_model.and_then(ModelChoice::from_name);
        let of_store =
            (user_model == Some(ModelChoice::Kv)).then_some(IsolationLevel::STRICT_SERIALIZABLE);
        let transactions = match user_model.filter(is_counter_model) {
            Some(model) => transactions.interpret_increment_results(model == ModelChoice::Counter),
            None => transactions,
        };
        let (verdict, what) =
            verify_isolation_proofs(path, &transactions, level.or(of_store), lines)?;
        return Ok(match describe_cas_not_covered(history, store_starts_empty) {
            Some(gap) if verdict != Verdict::Invalid => {
                (Verdict::Unknown, format!("{what}\n  not covered by the proof: {gap}"))
            }
            _ => (verdict, what),
        });
    };
    let returned = rewrite_store_assigned_elements(history, model);
    let proofs: Vec<ObjectProof> = parse_proofs(path, lines)?;
    let objects = plural(proofs.len() as u64, "object");
    let (verdict, what) = match linearizability::verify_proof(
        returned.as_ref().unwrap_or(history),
        model,
        &proofs,
    ) {
        Ok(ProofConclusion::Valid) => (
            Verdict::Valid,
            format!(
                "{objects} checked against the model {proof_model}: the proof gives a valid order for \
                 all operations"
            ),
        ),
        Ok(ProofConclusion::Invalid(invalid)) => {
            let what =
                if history.has_real_time() { "not linearizable" } else { "without a valid order" };
            (
                Verdict::Invalid,
                format!("{invalid} of {objects} {what} under the model {proof_model}"),
            )
        }
        Ok(ProofConclusion::Open(what)) => (Verdict::Unknown, what),
        Err(error) => {
            // The header is line 1.
            let at = error.proof.and_then(|number| lines.get(number)).map_or(1, |(at, _)| *at);
            return Err(invalid_proof_error(path, at, &error.why));
        }
    };
    Ok((verdict, escape_text(&what).to_string()))
}

/// Parses the lines after the header as proofs.
fn parse_proofs<T: for<'de> Deserialize<'de>>(
    path: &Path,
    lines: &[(u64, String)],
) -> Result<Vec<T>> {
    let parsed = lines.iter().map(|(number, line)| {
        codec::from_json(line).map_err(|error| {
            invalid_proof_error(
                path,
                *number,
                &format!("cannot parse the proof of an object: {error}"),
            )
        })
    });
    parsed.collect()
}

fn invalid_proof_error(path: &Path, line: u64, reason: &str) -> anyhow::Error {
    let hint =
        "verify a proof against the history file that it was written for, with the same options";
    usage(
        format!(
            "`{}`, line {line}: this proof is not valid: {}",
            path.display(),
            escape_text(reason)
        ),
        hint,
    )
}

/// Maximum length of a proof line, enough to order about 25 million operations on one key.
const LINE_BYTES_MAX: u64 = 256 << 20;

fn read_proof_file(path: &Path) -> Result<(ProofHeader, Vec<(u64, String)>)> {
    let file = File::open(path)
        .map_err(|error| usage(format!("cannot read `{}`: {error}", path.display()), ""))?;
    let (mut source, mut number) = (BufReader::with_capacity(READ_BYTES, file), 0);
    let mut next = || -> Result<Option<(u64, String)>> {
        number += 1;
        let line = codec::read_line(&mut source, LINE_BYTES_MAX);
        let line = line.map_err(|error| invalid_proof_error(path, number, &error.to_string()))?;
        Ok(line.map(|line| (number, line)))
    };
    let (_, first) = next()?.ok_or_else(|| invalid_proof_error(path, 1, "the file is empty"))?;
    let header: ProofHeader = codec::from_json(&first).map_err(|error| {
        invalid_proof_error(path, 1, &format!("cannot parse the header: {error}"))
    })?;
    if header.squall_proof != FORMAT {
        return Err(invalid_proof_error(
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
            return Err(invalid_proof_error(path, number, &what));
        }
        proofs.push((number, line));
    }
    if proofs.len() != header.n_objects {
        let what = format!(
            "the header declares {} objects, but the file contains {}",
            header.n_objects,
            proofs.len()
        );
        return Err(invalid_proof_error(path, 1, &what));
    }
    Ok((header, proofs))
}
