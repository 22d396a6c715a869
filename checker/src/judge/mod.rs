//! One history, one judgement: every rule that applies, merged by the order of [`Verdict`].
//!
//! Each rule is a file and knows nothing of the others; [`timeline`] is what they share. A
//! judgement is a pure function of the history and of what else was at hand, so that a run, a later
//! `squall check` and another machine give the same one, byte for byte.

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

/// What was at hand beside the history.
#[derive(Debug, Clone, Copy)]
pub enum Traces<'a> {
    /// The run folder, with the nodes' traces if they wrote any.
    AtHand(&'a NodeTraces),
    /// Only the history.
    Missing,
}

impl<'a> Traces<'a> {
    /// The rules on Raft traces, if there are any.
    fn raft(self) -> Option<&'a RaftRules> {
        match self {
            Traces::AtHand(at_hand) => at_hand.raft(),
            Traces::Missing => None,
        }
    }
}

/// What a history is worth, and why.
#[derive(Debug, Clone)]
pub struct Judgement {
    /// The verdict over all rules. Of an interrupted run: over the prefix that was recorded.
    pub verdict: Verdict,
    /// Whether a person ended the run early.
    pub interrupted: bool,
    /// What the rules found, strongest first; rules that have nothing to say are absent.
    pub findings: Vec<RuleFinding>,
    /// How the operations of clients were judged, object by object.
    pub examination: Examination,
    /// The proof, if clients saw what must never be seen. What only traces show is proved by its
    /// finding's evidence.
    pub witness: Option<Witness>,
    /// The isolation levels, if clients did transactions.
    pub levels: Option<Levels>,
    /// What a reader must know to weigh the verdict, one sentence each.
    pub notes: Vec<String>,
}

impl Judgement {
    /// The finding that decided the verdict, if any rule had something to say.
    pub fn decisive(&self) -> Option<&RuleFinding> {
        self.findings.first()
    }
}

/// Judges a history by every rule that applies to it.
pub fn judge(history: &History, traces: Traces<'_>) -> Judgement {
    judge_with(history, traces, &Judging::default())
}

/// [`judge`] by a model and within a budget.
pub fn judge_with(history: &History, traces: Traces<'_>, judging: &Judging<'_>) -> Judgement {
    judge_promised(history, traces, judging, Promised::default())
}

/// What is known of a store beside its history.
#[derive(Debug, Clone, Copy, Default)]
struct Promised {
    /// The isolation level of its transactions, where the header does not name it.
    level: Option<Level>,
    /// Whether nobody knows what it held before the first operation.
    may_begin_with_values: bool,
    /// Whether the file lacks the times that would order its operations in real time.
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

/// What the clients of one workload saw, judged by what it promises.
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
    // Of lists the levels name the anomaly, and know that a list may not have begun empty.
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
    // What no fork explains may break the level that forbids forks.
    let level = Some(Level { isolation: Isolation::Prefix, order: Order::Free });
    let judging = Judging { model: None, ..*judging };
    let by_level = isolation::by_level(history, &judging, Promised { level, ..promised }, timeline);
    by_level.filter(|judged| judged.verdict() == Verdict::Invalid).unwrap_or(judged)
}

/// What the clients saw, with everything else that is known of a history.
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
                // A violation needs no qualification.
                if findings.iter().all(|finding| finding.verdict != Verdict::Invalid) {
                    notes.splice(..0, account.notes());
                }
            } else if ending::interrupted(timeline) {
                // What is missing may just not have come yet, but a prefix in which nothing
                // concludes proves nothing either.
                findings.extend(vacuity::of_nothing(history));
            }
        }
    }
    // Stable: among equals, the order of the rules above.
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

/// Whether transactions are strictly serializable, and no weaker level was asked for.
fn is_strict(levels: &Levels) -> bool {
    let strict = Level::STRICT_SERIALIZABLE;
    levels.holds(strict) == Some(true)
        && levels.promised.or(levels.asked).is_none_or(|level| level == strict)
}

/// What clients saw, judged.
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

/// Most operations of a history of which all orders of a whole store are searched first.
const OPERATIONS_OF_ONE_STORE_MAX: usize = 1_000;

/// Configurations of that search: some milliseconds.
const CONFIGURATIONS_OF_ONE_STORE_MAX: u64 = 20_000;

/// The answer of the model that a person named for transactions, if it comes at once: its witness
/// and its proof are the smallest. Else the judge of levels is asked for the same promise.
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

/// Judges objects by what their model promises.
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

/// Whether what the online check saw, if it saw anything, is among these findings.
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
