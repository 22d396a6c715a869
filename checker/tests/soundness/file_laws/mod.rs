//! Writes histories whose truth is known in many ways, and checks the laws of
//! `checker/docs/formats.md` on each file.

mod columns;
mod durations;
mod losses;
mod recording;
mod writer;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use squall_checker::check::{CheckOptions, CheckResult, NodeTraceAvailability, Remedy};
use squall_checker::files::check_interpretations;
use squall_checker::formats::{
    EventOrder, FieldMapping, HistoryInterpretations, ReadOptions, read_interpretations,
};
use squall_checker::linearizability::{ObjectProof, Options, ProofConclusion, verify_proof};
use squall_checker::model::{ModelChoice, RegisterGuarantees};
use squall_checker::verdict::Verdict::{self, Invalid, Unknown, Valid};

use self::recording::RecordedRows;
use self::writer::WrittenFile;
use super::oracle::SoundnessAction;

/// The options that a user has typed so far.
#[derive(Debug, Default, Clone, PartialEq)]
struct TypedOptions {
    fields: FieldMapping,
    order: Option<EventOrder>,
}

impl TypedOptions {
    fn read(&self, text: &str) -> Result<HistoryInterpretations, String> {
        let options = ReadOptions { fields: self.fields.clone(), ..ReadOptions::default() };
        read_interpretations(text.as_bytes(), None, &options, self.order)
            .map(|it| it.interpretations)
            .map_err(|it| it.to_string())
    }

    /// Takes an option from `output` that says only what is true of the file.
    fn follow(&self, output: &str, file: &WrittenFile) -> Option<TypedOptions> {
        let typed = output.split('`').filter_map(|option| match option.split_once(' ')? {
            ("--order", "time") => {
                Some(TypedOptions { order: Some(EventOrder::Time), ..self.clone() })
            }
            ("--fields", items) => {
                let items = items.trim_matches('\'');
                let is_true =
                    items.split(',').all(|it| file.true_items.iter().any(|known| known == it));
                is_true.then(|| TypedOptions {
                    fields: items.parse().expect("an option"),
                    ..self.clone()
                })
            }
            _ => None,
        });
        typed.into_iter().find(|it| it != self)
    }
}

/// Checks for a guarantee of registers, an isolation level, or else linearizability.
fn check(file: &HistoryInterpretations, guarantee: &str) -> CheckResult {
    let model = RegisterGuarantees::from_name(guarantee)
        .map_or(ModelChoice::Register, ModelChoice::WeakRegister);
    let options = CheckOptions { model: Some(model), ..CheckOptions::default() };
    check_interpretations(file, NodeTraceAvailability::Missing, &options, guarantee.parse().ok())
}

fn output_of(result: &CheckResult) -> String {
    let findings =
        result.findings.iter().flat_map(|it| [&it.message].into_iter().chain(&it.evidence));
    let mut lines = Vec::from_iter(findings.chain(&result.note_texts()).cloned());
    if let Some(Remedy::MapFields(items, _)) =
        result.findings.first().and_then(|it| it.remedy.as_ref())
    {
        lines.push(format!("`--fields {items}`"));
    }
    lines.join("\n")
}

/// Returns the verdict of a user who pastes the `--fields` option that the first check prints.
fn verdict_after_printed_option(text: &str) -> Verdict {
    let first = check(&TypedOptions::default().read(text).expect(text), "");
    let Some(Remedy::MapFields(items, _)) =
        first.findings.first().and_then(|it| it.remedy.as_ref())
    else {
        return first.verdict;
    };
    let options = TypedOptions { fields: items.parse().expect("an option"), order: None };
    check(&options.read(text).expect(text), "").verdict
}

fn require(holds: bool, law: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(law.to_owned()) }
}

/// Follows the printed options until there is a verdict, and returns that.
fn check_laws(rows: &RecordedRows, file: &WrittenFile) -> Result<Verdict, String> {
    let is_proved = rows.proves_violation(file.has_sequence_numbers, file.is_cut);
    let mut options = TypedOptions::default();
    let (read, result) = loop {
        let output = match options.read(&file.text) {
            Err(refusal) => refusal,
            Ok(read) => {
                let result = check(&read, "");
                let output = output_of(&result);
                require(
                    !rows.is_correct || result.verdict != Invalid,
                    &format!("accused: {output}"),
                )?;
                require(!is_proved || result.verdict != Valid, "missed")?;
                // No option can restore a cut row, or tell whether the store began empty.
                let is_final = file.is_cut
                    && (output.contains("truncated") || !file.text.ends_with('}'))
                    || !rows.is_correct && output.contains("`--init nil`");
                if result.verdict != Unknown || is_final {
                    break (read, result);
                }
                output
            }
        };
        options = options.follow(&output, file).ok_or(format!("dead end: {output}"))?;
    };
    account_for_rows(rows, file, &options, (&read, &result))?;
    for weaker in ["regular", "read-your-writes", "monotonic-reads", "sequential", "causal"] {
        let is_implied = result.verdict == Valid || rows.is_correct;
        require(!is_implied || check(&read, weaker).verdict != Invalid, &format!("not {weaker}"))?;
    }
    let history = &read.main.history;
    if matches!(result.verdict, Valid | Invalid)
        && !result.examination.objects.is_empty()
        && read.others.is_empty()
    {
        let proofs = ObjectProof::from_results(
            history,
            ModelChoice::Register,
            &result.examination.objects,
            &Options::default(),
        );
        let is_initial_guessed = output_of(&result).contains("--init");
        let proved = verify_proof(history, ModelChoice::Register, &proofs)
            .map(|it| it == ProofConclusion::Valid);
        require(is_initial_guessed || proved == Ok(result.verdict == Valid), "no proof")?;
    }
    for shown in result.witness.iter().flat_map(|it| &it.operations) {
        let index =
            file.lines.iter().position(|it| *it == shown.invoke_line).ok_or("no such row")?;
        let is_own = match rows.operations[index].action {
            _ if file.is_cut && index + 1 == file.lines.len() => true,
            SoundnessAction::Write(_, value) => {
                shown.f == "write" && shown.value == file.value_json(value)
            }
            _ => shown.f == "read",
        };
        require(is_own, "shows another operation")?;
    }
    Ok(result.verdict)
}

fn account_for_rows(
    rows: &RecordedRows,
    file: &WrittenFile,
    options: &TypedOptions,
    (read, result): (&HistoryInterpretations, &CheckResult),
) -> Result<(), String> {
    let history = &read.main.history;
    let is_named =
        |line: u64| result.note_texts().iter().any(|it| it.contains(&format!("line {line}")));
    let is_used = |line: u64| history.operations.iter().any(|it| it.invoke_line() == line);
    let is_counted = |line: u64| {
        file.commented_line.is_some() && file.is_cut && Some(&line) == file.lines.last()
    };
    require(
        file.lines.iter().all(|it| is_used(*it) || is_named(*it) || is_counted(*it)),
        "a row has vanished",
    )?;
    require(file.is_cut || history.operations.len() == rows.operations.len(), "a row was skipped")?;
    require(file.commented_line.is_none_or(is_named), "a comment has vanished")?;
    let strict = TypedOptions { fields: options.fields.clone().strict(), ..*options };
    let has_skipped = file.commented_line.is_some() || !file.lines.iter().copied().all(is_used);
    require(!has_skipped || strict.read(&file.text).is_err(), "`--strict` skips a row")
}

/// The seeds of files that only the long sweep would reach: a cut `null` beside the result `(nil)`.
const RARE_SEEDS: [u64; 2] = [46_937, 64_133];

fn check_files(n_files: u64) {
    let (mut verdicts, mut broken) = (Vec::new(), Vec::new());
    for seed in (0..n_files).chain(RARE_SEEDS) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rows = RecordedRows::generate(rng);
        let file = WrittenFile::generate(&rows, rng);
        match check_laws(&rows, &file) {
            Ok(verdict) => verdicts.push(verdict),
            Err(law) => broken.push(format!("seed {seed}: {law}\n{}\n", file.text)),
        }
    }
    broken.sort_by_key(String::len);
    assert!(
        broken.is_empty(),
        "{} files break a law:\n{}",
        broken.len(),
        broken[..broken.len().min(25)].join("\n")
    );
    for verdict in [Valid, Invalid] {
        let count = verdicts.iter().filter(|it| **it == verdict).count();
        assert!(count > verdicts.len() / 10, "only {count} files are {verdict}");
    }
}

#[test]
fn a_history_obeys_the_laws_however_it_is_written() {
    check_files(300);
}

#[test]
#[ignore = "nightly: writes and checks 100,000 files"]
fn a_hundred_thousand_files_obey_the_laws() {
    check_files(if std::env::var_os("SQUALL_LONG").is_some() { 100_000 } else { 3_000 });
}
