//! Checks a history against every applicable rule and merges the findings in the order of
//! [`Verdict`].
//!
//! Each rule lives in its own file, independent of the others; they share only the [`timeline`].
//! The result is a pure function of the history and the node traces, so the run itself, a later
//! `squall check` and another machine all produce the same bytes.

pub mod account;
mod balances;
mod crash;
mod ending;
mod external;
mod fruitless;
mod heal;
mod idle;
mod interpretations;
mod invariant;
mod isolation;
mod key_value;
mod linearizable;
mod logs;
mod marks;
mod misfit;
mod mixed;
mod operations;
mod rare;
mod reach;
mod readiness;
mod siblings;
mod strangers;
#[cfg(test)]
mod tests;
pub mod timeline;
mod traces;
mod transactions;
mod vacuity;

use self::account::Account;
pub use self::account::OPERATIONS_MIN;
use self::ending::Confirmed;
pub use self::external::judge_by_external_model;
pub use self::interpretations::{judge_interpretations, judge_interpretations_at};
pub use self::isolation::judge_levels;
pub use self::linearizable::{Chosen, Examination, Judging};
pub use self::logs::RULE as OF_LOGS;
pub use self::mixed::examined;
pub use self::readiness::STALL_MS;
use self::timeline::Timeline;
pub use self::transactions::{has_levels, judge_transactions};
pub use self::vacuity::is_conclusive;
use crate::feeds;
pub use crate::finding::{Class, RuleFinding};
use crate::history::History;
use crate::linearizability::Witness;
use crate::linearizability::told::has_lists;
use crate::model::ModelChoice;
use crate::sorting::LightSort as _;
use crate::trace::NodeTraces;
use crate::trace::raft::RaftRules;
use crate::transactions::{Isolation, Level, Levels, Order};
use crate::verdict::Verdict;

/// The node traces, if they are available in addition to the history.
#[derive(Debug, Clone, Copy)]
pub enum Traces<'a> {
    /// The run directory is available, with the node traces if any were written.
    AtHand(&'a NodeTraces),
    /// Only the history is available.
    Missing,
}

impl<'a> Traces<'a> {
    /// Returns the Raft trace checker, if there are Raft traces.
    fn raft(self) -> Option<&'a RaftRules> {
        match self {
            Traces::AtHand(at_hand) => at_hand.raft(),
            Traces::Missing => None,
        }
    }
}

/// The verdict on a history, with the findings that support it.
#[derive(Debug, Clone)]
pub struct Judgement {
    /// The merged verdict of all rules. For an interrupted run it covers the recorded prefix.
    pub verdict: Verdict,
    /// Whether the user interrupted the run.
    pub interrupted: bool,
    /// The findings, most severe first. Rules with nothing to report are absent.
    pub findings: Vec<RuleFinding>,
    /// The model that was used, and the result for each object.
    pub examination: Examination,
    /// The proof of a violation that clients observed. A violation seen only in traces has its
    /// proof in the finding's evidence instead.
    pub witness: Option<Witness>,
    /// The isolation levels, if the history consists of transactions.
    pub levels: Option<Levels>,
    /// Caveats that qualify the verdict, one sentence each.
    pub notes: Vec<String>,
}

impl Judgement {
    /// Returns the finding that decided the verdict, or `None` if there are no findings.
    pub fn decisive(&self) -> Option<&RuleFinding> {
        self.findings.first()
    }
}

/// Checks a history against every applicable rule, with default options.
pub fn judge(history: &History, traces: Traces<'_>) -> Judgement {
    judge_with(history, traces, &Judging::default())
}

/// Like [`check_history`], but with an explicit model and search budget.
pub fn judge_with(history: &History, traces: Traces<'_>, judging: &Judging<'_>) -> Judgement {
    judge_promised(history, traces, judging, Promised::default())
}

/// Facts about the store and the file that the history itself does not record.
#[derive(Debug, Clone, Copy, Default)]
struct Promised {
    /// The isolation level that the user specified. It takes precedence over the header.
    level: Option<Level>,
    /// Whether the store's contents before the first operation are unknown.
    may_begin_with_values: bool,
    /// Whether the file lacks the timestamps needed to order its operations in real time.
    lacks_real_time: bool,
}

fn judge_promised(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    promised: Promised,
) -> Judgement {
    let timeline = Timeline::of(history);
    let judged = mixed::judged(history, judging, promised, &timeline)
        .unwrap_or_else(|| what_clients_saw(history, judging, promised, &timeline));
    with_all_rules(history, &timeline, traces, judged)
}

/// Checks the client operations of one workload against its consistency model.
fn what_clients_saw(
    history: &History,
    judging: &Judging<'_>,
    promised: Promised,
    timeline: &Timeline,
) -> Judged {
    if let Some(judged) = key_value::judged(history, judging, promised) {
        return judged;
    }
    let by_level = || isolation::by_level(history, judging, promised, timeline);
    let at_once = || as_one_store(history, judging, promised);
    // For lists, prefer the isolation checker: it names the anomaly and allows non-empty initial
    // lists.
    let judged = match judging.model {
        Some(ModelChoice::Kv) if has_lists(history) => by_level().map(|judged| {
            let is_open = judged.levels.as_ref().is_some_and(|levels| !levels.undecided.is_empty());
            let is_valid = |judged: &Judged| judged.verdict() == Verdict::Valid;
            is_open.then(at_once).flatten().filter(is_valid).unwrap_or(judged)
        }),
        _ => at_once().or_else(by_level),
    };
    let mut judged = judged.unwrap_or_else(|| by_model(history, judging, promised));
    let level = promised.level.or_else(|| isolation::promised(history));
    if judged.examination.model == ModelChoice::Bank
        && judged.verdict() == Verdict::Valid
        && let Some(lost) = level.and_then(|level| balances::finding(history, timeline, level))
    {
        judged.findings = vec![lost];
    }
    let is_txn = |operation| history.function(operation) == "txn";
    if judging.model != Some(ModelChoice::LongFork)
        || judged.verdict() != Verdict::Unknown
        || !history.operations.iter().all(is_txn)
    {
        return judged;
    }
    // A history that the long-fork check cannot decide may still violate prefix consistency, the
    // level that forbids long forks.
    let level = Some(Level { isolation: Isolation::Prefix, order: Order::Free });
    let judging = Judging { model: None, ..*judging };
    let by_level = isolation::by_level(history, &judging, Promised { level, ..promised }, timeline);
    by_level.filter(|judged| judged.verdict() == Verdict::Invalid).unwrap_or(judged)
}

/// Combines the result for the client operations with all other rules: traces, feeds, crashes,
/// logs, liveness and vacuity.
fn with_all_rules(
    history: &History,
    timeline: &Timeline,
    traces: Traces<'_>,
    judged: Judged,
) -> Judgement {
    let Judged { examination, mut findings, witness, levels } = judged;
    if let Traces::AtHand(at_hand) = traces {
        findings.extend(traces::findings(history, timeline, at_hand));
    }
    let reads_hold = findings.iter().all(|finding| finding.verdict == Verdict::Valid)
        && (levels.as_ref().is_none_or(is_strict) || mixed::has_workloads(history));
    let upkeep = [readiness::findings(timeline), heal::findings(timeline)].concat();
    let restless = readiness::restless(timeline, &upkeep);
    let of_feeds = feeds::judge(history, reads_hold, restless.as_deref());
    findings.extend(of_feeds.findings);
    findings.extend(crash::findings(timeline));
    findings.extend(logs::findings(history, timeline));
    findings.extend(upkeep);
    findings.extend(history.header.iter().filter_map(|header| marks::finding(header, history)));
    if let Some(doubt) = reach::unmoved_deadline(history) {
        for finding in findings.iter_mut().filter(|it| it.class == Some(Class::Liveness)) {
            (finding.verdict, finding.class) = (Verdict::Unknown, None);
            finding.message += &format!(", but {doubt}");
        }
    }
    let mut notes = [of_feeds.notes, notes(history, timeline, traces)].concat();
    match history.header.as_ref().zip(Account::of(history, timeline)) {
        None => findings.extend(vacuity::of_nothing(history)),
        Some((header, account)) => {
            let is_broken = witness.is_some()
                || levels.is_some()
                    && findings.iter().any(|found| found.verdict == Verdict::Invalid);
            let confirmed = confirmed(timeline, traces, &findings, is_broken);
            findings.extend(ending::finding(timeline, confirmed));
            if ending::complete(timeline) {
                findings.extend(account.findings());
                findings.extend(rare::no_election(header, timeline, traces.raft()));
                // Coverage caveats are irrelevant once a violation is found.
                if findings.iter().all(|finding| finding.verdict != Verdict::Invalid) {
                    notes.splice(..0, account.notes());
                }
            } else if ending::interrupted(timeline) {
                // An interrupted run may simply not have gathered its evidence yet, but a prefix
                // without any conclusive operation is still vacuous.
                findings.extend(vacuity::of_nothing(history));
            }
        }
    }
    // The sort is stable, so equal verdicts keep the order of the rules above.
    findings.light_sort_by_key(|finding| std::cmp::Reverse(finding.verdict));
    Judgement {
        verdict: Verdict::merge(findings.iter().map(|finding| finding.verdict)),
        interrupted: ending::interrupted(timeline),
        findings,
        examination,
        witness,
        levels,
        notes,
    }
}

/// Returns whether strict serializability holds and no weaker level was specified.
fn is_strict(levels: &Levels) -> bool {
    let strict = Level::STRICT_SERIALIZABLE;
    levels.holds(strict) == Some(true)
        && levels.promised.or(levels.asked).is_none_or(|level| level == strict)
}

/// The result of checking only the client operations, before the other rules apply.
struct Judged {
    examination: Examination,
    findings: Vec<RuleFinding>,
    witness: Option<Witness>,
    levels: Option<Levels>,
}

impl Judged {
    fn verdict(&self) -> Verdict {
        Verdict::merge(self.findings.iter().map(|finding| finding.verdict))
    }
}

/// Maximum history size for which a linearizability search over the whole store is tried first.
const OPERATIONS_OF_ONE_STORE_MAX: usize = 1_000;

/// Budget of the whole-store search, in configurations. It takes a few milliseconds.
const CONFIGURATIONS_OF_ONE_STORE_MAX: u64 = 20_000;

/// Tries a short linearizability search over the whole store if the user chose the `kv` model,
/// because that gives the smallest witness. On `None`, the isolation checker checks the same
/// guarantee.
fn as_one_store(history: &History, judging: &Judging<'_>, promised: Promised) -> Option<Judged> {
    let is_asked = judging.model == Some(ModelChoice::Kv)
        && promised.level.is_none()
        && !promised.lacks_real_time
        && history.operations.len() <= OPERATIONS_OF_ONE_STORE_MAX;
    let mut quick = *judging;
    let budget = &mut quick.options.budget;
    budget.configurations = budget.configurations.min(CONFIGURATIONS_OF_ONE_STORE_MAX);
    let judged = is_asked.then(|| by_model(history, &quick, promised))?;
    let is_open = judged.findings.iter().any(|finding| finding.verdict == Verdict::Unknown);
    (!is_open).then_some(judged)
}

/// Checks each object against its model.
fn by_model(history: &History, judging: &Judging<'_>, promised: Promised) -> Judged {
    let examination = Examination::of(history, judging);
    let (findings, witness) = if crate::siblings::applies(history.header.as_ref()) {
        (siblings::findings(history), None)
    } else {
        let (findings, witness) = linearizable::findings(history, &examination);
        let is_strict = examination.model == ModelChoice::Kv;
        if is_strict && isolation::is_judged_too_strictly(history, judging, promised) {
            (isolation::softened(findings), None)
        } else {
            (findings, witness)
        }
    };
    Judged { examination, findings, witness, levels: None }
}

/// Returns whether `findings` confirm the violation that the online checker reported.
fn confirmed(
    timeline: &Timeline,
    traces: Traces<'_>,
    findings: &[RuleFinding],
    has_witness: bool,
) -> Confirmed {
    let Some(rule) = timeline.seen_online.as_ref().and_then(|seen| seen.rule.as_ref()) else {
        return if has_witness { Confirmed::Yes } else { Confirmed::No };
    };
    let is_it =
        |finding: &RuleFinding| finding.rule == *rule && finding.verdict == Verdict::Invalid;
    match traces {
        _ if findings.iter().any(is_it) => Confirmed::Yes,
        Traces::AtHand(_) => Confirmed::No,
        Traces::Missing => Confirmed::NoTraces,
    }
}

fn notes(history: &History, timeline: &Timeline, traces: Traces<'_>) -> Vec<String> {
    let mut notes = Vec::new();
    notes.extend(ending::stopped_online(timeline));
    notes.extend(reach::outside_the_fault_model(history));
    notes.extend(reach::left_out(history));
    notes.extend(reach::slow_to_heal(timeline));
    notes.extend(reach::past_the_clock_faults(timeline));
    notes.extend(reach::unmoved_deadline(history));
    notes.extend(logs::notes(history));
    notes.extend(mixed::notes(history));
    if let Some(cut) = history.cut_line {
        let nothing_before =
            history.header.is_none() && history.operations.is_empty() && history.marks.is_empty();
        let which = if nothing_before { "the only line" } else { "the last line" };
        notes.push(format!(
            "line {} ({which}) is truncated after {} bytes and was ignored",
            cut.line, cut.bytes
        ));
    }
    let strangers = history.marks.iter().filter(|mark| mark.is_operation_of_stranger()).count();
    if strangers > 0 {
        let lines = if strangers == 1 { "line that reports" } else { "lines that report" };
        notes.push(format!(
            "ignored {strangers} {lines} `ok` or `fail` but cannot be matched to an invocation, \
             because `process` is a name instead of a client number"
        ));
    }
    notes.extend(vacuity::unobserved(history));
    if traces::expected(history).is_some() {
        match traces {
            Traces::Missing => notes.push(
                "the trace rules were not checked, because the node traces are missing".into(),
            ),
            Traces::AtHand(_) if timeline.end.is_none() => {
                let note = "the history has no end marker, so nodes may still have been writing their \
                     traces; rules about missing events were not checked";
                notes.push(note.into());
            }
            Traces::AtHand(at_hand) => {
                notes.extend(at_hand.raft().into_iter().flat_map(|raft| raft.notes()))
            }
        }
    }
    notes
}
