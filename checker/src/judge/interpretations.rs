//! The verdict on a file that can be understood in more than one way: only what holds in all of
//! them is said.

use std::num::NonZeroU8;

use rustc_hash::FxHashMap;

use super::linearizable::{Chosen, Judging};
use super::{
    Judgement, Promised, Traces, judge_promised, judge_with, key_value, misfit, strangers,
};
use crate::finding::RuleFinding;
use crate::formats::Order;
use crate::formats::interpret::{
    Elements, Interpretation, Interpretations, Nulls, Unwritten, has_ranges, initial_flag,
    returned_elements, with_count, with_first_writes, with_initial,
};
use crate::history::History;
use crate::history::operation::{Function, KeyId, Operation, Outcome};
use crate::history::values::ValueId;
use crate::invariants::{Rule, gives_numbers, gives_older_number, may_be_foreign, most_held};
use crate::model::ModelChoice;
use crate::transactions::{Level, Levels};
use crate::verdict::Verdict;

const RULE: &str = "interpretation";

/// Judges the history of a file. Where its interpretations end in different verdicts, the answer is
/// unknown and names the option that decides.
pub fn judge_interpretations(
    all: &Interpretations,
    traces: Traces<'_>,
    judging: &Judging<'_>,
) -> Judgement {
    judge_interpretations_at(all, traces, judging, None)
}

/// The same for transactions of a store that promises this isolation level. It outweighs what the
/// history's header says.
pub fn judge_interpretations_at(
    all: &Interpretations,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    level: Option<Level>,
) -> Judgement {
    let mut judgement = judge_readings(all, traces, judging, level);
    judgement.notes.extend(all.omissions());
    judgement
}

fn judge_readings(
    all: &Interpretations,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    level: Option<Level>,
) -> Judgement {
    let promised = Promised {
        level,
        may_begin_with_values: !all.initial_is_known,
        lacks_real_time: all.lacks_real_time,
    };
    let judged = |history: &History| {
        let judgement = judge_one(history, traces, judging, promised, all);
        key_value::with_unchecked_fields(history, &all.fields, judgement)
    };
    let mut readings: Vec<&Interpretation> =
        std::iter::once(&all.main).chain(&all.others).collect();
    // `[7]` is a set, or a counter in brackets. The model says which.
    if let Some(model) = judging.model.filter(|_| readings.len() > 1) {
        let fits = |one: &&Interpretation| match ModelChoice::guessed(&one.history) {
            guessed @ (ModelChoice::Set | ModelChoice::Counter) => guessed.noun() == model.noun(),
            _ => true,
        };
        if readings.iter().any(fits) {
            readings.retain(fits);
        }
    }
    let flags: Vec<&[&'static str]> = readings.iter().map(|one| &one.flags[..]).collect();
    let breaks_ties = matches!(readings[..], [main, other]
        if other.history.moments.only_break_ties() && main.flags == [Order::Time.flag()]);
    let judgement = in_all_readings(&flags, breaks_ties, |place| judged(&readings[place].history));
    let is_guessed = judgement.examination.chosen == Chosen::Guessed && judgement.levels.is_none();
    let judgement = match judgement.verdict {
        Verdict::Invalid if is_guessed => misfit::unless_misfit(all, judgement, judged),
        _ => judgement,
    };
    if judgement.verdict != Verdict::Invalid {
        return judgement;
    }
    // An operation of unknown outcome explains more, so only what is invalid can change.
    let others = all.doubted.iter().filter_map(|doubted| {
        let other = judged(&doubted.understood(&all.main.history)?);
        (other.verdict != Verdict::Invalid).then_some((doubted, other))
    });
    let others: Vec<_> = others.collect();
    let Some((doubted, _)) = others.first() else { return judgement };
    let mut ways = vec![(format!("`{}`", doubted.otherwise), &judgement)];
    ways.extend(others.iter().map(|(doubted, other)| (format!("`{}`", doubted.option), other)));
    let what = "the history has an unrecognized field that might mean that an operation failed";
    undecided(what, &ways, judgement.clone())
}

/// The verdict on a file with several readings, of which the first one is the likeliest. Each has the
/// options that a user types for it. `breaks_ties` says that there are two, by the times and by the
/// lines, and that whatever came first by the times came first by the lines.
pub(super) fn in_all_readings(
    flags: &[&[&'static str]],
    breaks_ties: bool,
    mut judged: impl FnMut(usize) -> Judgement,
) -> Judgement {
    let undecided = |main: &Judgement, place: usize, other: &Judgement| {
        let differs = |flags: &[&'static str], than: &[&'static str]| {
            // An interpretation that no option selects has a description in place of a flag.
            let differing = flags.iter().filter(|flag| !than.contains(flag)).copied();
            let (options, mut parts): (Vec<&str>, Vec<&str>) =
                differing.partition(|flag| flag.starts_with("--"));
            let quoted = format!("`{}`", options.join(" "));
            if !options.is_empty() {
                parts.push(&quoted);
            }
            if parts.is_empty() { "no extra options".to_owned() } else { parts.join(" and ") }
        };
        let one = (differs(flags[0], flags[place]), main);
        let two = (differs(flags[place], flags[0]), other);
        undecided("this history can be interpreted in two ways", &[one, two], main.clone())
    };
    if breaks_ties {
        // The lines ask for more than the times: what is valid by them is valid, and what is invalid
        // by the times is invalid.
        let by_lines = judged(1);
        let holds = |levels: &Levels| levels.holds(Level::STRICT_SERIALIZABLE) == Some(true);
        if by_lines.verdict == Verdict::Valid && by_lines.levels.as_ref().is_none_or(holds) {
            return by_lines;
        }
        let by_time = judged(0);
        return match by_time.verdict {
            Verdict::Invalid => by_time,
            verdict if verdict == by_lines.verdict => by_time,
            _ => undecided(&by_time, 1, &by_lines),
        };
    }
    let main = judged(0);
    let mut by_time = None;
    for (place, flags) in flags.iter().enumerate().skip(1) {
        let judgement = judged(place);
        if judgement.verdict != main.verdict {
            return undecided(&main, place, &judgement);
        }
        if *flags == [Order::Time.flag()] && main.verdict == Verdict::Invalid {
            by_time = Some(judgement);
        }
    }
    // Invalid either way: the times of the file explain it best.
    by_time.unwrap_or(main)
}

/// An answer that is unknown because these ways to judge differ.
fn undecided(what: &str, ways: &[(String, &Judgement)], judgement: Judgement) -> Judgement {
    let verdicts: Vec<String> =
        ways.iter().map(|(flag, judged)| format!("{} with {flag}", judged.verdict)).collect();
    let reasons = ways.iter().filter(|(_, judged)| judged.verdict == Verdict::Invalid).flat_map(
        |(flag, judged)| {
            let decisive = judged.decisive();
            decisive.map(|finding| {
                let evidence =
                    finding.evidence.first().map_or_else(String::new, |first| format!(": {first}"));
                format!("with {flag}: {}{evidence}", finding.message)
            })
        },
    );
    let finding = RuleFinding::new(
        RULE,
        Verdict::Unknown,
        format!("{what}; the verdict is {}", verdicts.join(", ")),
    )
    .with_evidence(reasons);
    Judgement { verdict: Verdict::Unknown, findings: vec![finding], witness: None, ..judgement }
}

/// Judges one interpretation. Nobody is accused by a guess: of what answers mean, of a model that
/// nobody named, or of what registers hold before any write.
fn judge_one(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    promised: Promised,
    all: &Interpretations,
) -> Judgement {
    if history.is_recorded() && ModelChoice::declared(history).is_some() {
        return judge_promised(history, traces, judging, promised);
    }
    let judged = |history: &History| judge_elements(history, traces, judging, promised, all);
    if judging.model.is_some_and(|model| model.noun() == ModelChoice::Counter.noun()) {
        // A counter that is only read keeps its first number, as a register does.
        let only_reads = history.operations.iter().all(|operation| operation.f == Function::Read);
        if only_reads && history.initial.is_some() {
            let as_register = Judging { model: Some(ModelChoice::Register), ..*judging };
            return judge_promised(history, traces, &as_register, promised);
        }
        return judged(history);
    }
    match returned_elements(history) {
        None | Some((Elements::Asked, _)) => judged(history),
        Some((Elements::Returned, returned)) => {
            let mut judgement = judged(&returned);
            judgement.notes.push(
                "the value returned by each add or enqueue was treated as the added element, \
                 because later reads or dequeues returned those values"
                    .to_owned(),
            );
            judgement
        }
        Some((Elements::Either, returned)) => {
            let (asked, returned) = (judged(history), judged(&returned));
            if asked.verdict == returned.verdict {
                return asked;
            }
            let what = "add or enqueue operations returned values that may or may not be the added \
                 elements (record only the element to avoid this)";
            let ways = [
                ("each operation's argument treated as the added element".to_owned(), &asked),
                (
                    "each operation's return value treated as the added element".to_owned(),
                    &returned,
                ),
            ];
            undecided(what, &ways, asked.clone())
        }
    }
}

/// The same where it is clear what was added.
fn judge_elements(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    promised: Promised,
    all: &Interpretations,
) -> Judgement {
    let judgement = judge_promised(history, traces, judging, promised);
    let model = judgement.examination.model;
    let is_guessed = judgement.examination.chosen == Chosen::Guessed;
    if judgement.levels.is_some() {
        return judgement;
    }
    if is_guessed
        && judgement.verdict == Verdict::Unknown
        && let Some(question) = strangers::question(history, &all.fields)
    {
        let line = judgement.decisive().map(|finding| finding.message.clone());
        return Judgement { findings: vec![question.with_evidence(line)], ..judgement };
    }
    if judgement.verdict == Verdict::Unknown {
        return strangers::with_way_out(judgement);
    }
    if judgement.verdict != Verdict::Invalid {
        let has_numbers = is_guessed && model == ModelChoice::Mutex && gives_older_number(history);
        return if has_numbers && judgement.verdict == Verdict::Valid {
            compared(history, traces, judging, judgement, &[ModelChoice::FencedLock])
        } else {
            judgement
        };
    }
    if is_guessed && history.operations.iter().all(|operation| operation.f == Function::Read) {
        let message = format!(
            "this history has only reads, so its model cannot be inferred; set it with `--model`, \
             {}",
            flag_of_reads(history)
        );
        return Judgement {
            verdict: Verdict::Unknown,
            findings: vec![RuleFinding::new(RULE, Verdict::Unknown, message)],
            witness: None,
            ..judgement
        };
    }
    let weaker = if is_guessed { weaker_models(history, model) } else { Vec::new() };
    let judgement = compared(history, traces, judging, judgement, &weaker);
    match judgement.verdict {
        Verdict::Invalid => judge_beginning(history, traces, judging, judgement, all),
        _ => judgement,
    }
}

/// The judgement by a guessed model; unknown, with all that decide, if others of these know the
/// operations and end in another verdict.
fn compared(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    judgement: Judgement,
    others: &[ModelChoice],
) -> Judgement {
    let knows = |model: &&ModelChoice| Rule::of(**model).is_none_or(|rule| rule.knows(history));
    let judged = others.iter().filter(knows).map(|&model| {
        (model, judge_with(history, traces, &Judging { model: Some(model), ..*judging }))
    });
    let differ: Vec<(ModelChoice, Judgement)> =
        judged.filter(|(_, other)| other.verdict != judgement.verdict).collect();
    if differ.is_empty() {
        return judgement;
    }
    let flag = |model: ModelChoice| format!("`--model {}`", model.name());
    let mut ways = vec![(flag(judgement.examination.model), &judgement)];
    ways.extend(differ.iter().map(|(model, other)| (flag(*model), other)));
    undecided("the model cannot be inferred from the operations", &ways, judgement.clone())
}

/// What objects may promise that were only guessed to promise this: the closed list in
/// docs/checking.md.
fn weaker_models(history: &History, model: ModelChoice) -> Vec<ModelChoice> {
    match model {
        ModelChoice::Queue => vec![ModelChoice::UnorderedQueue, ModelChoice::TotalQueue],
        ModelChoice::UnorderedQueue => vec![ModelChoice::TotalQueue],
        ModelChoice::Bank => vec![ModelChoice::OverdraftBank],
        ModelChoice::Ledger => vec![ModelChoice::OverdraftBank],
        ModelChoice::Set => vec![ModelChoice::TolerantSet],
        ModelChoice::Counter => {
            let plain = may_be_foreign(history).then_some(ModelChoice::PlainCounter);
            [ModelChoice::TolerantCounter].into_iter().chain(plain).collect()
        }
        ModelChoice::Mutex => {
            // Who gets a number for each lock has a lock, and no permit.
            let permits = if gives_numbers(history) { 0 } else { most_held(history) };
            let permits = u8::try_from(permits).ok().and_then(NonZeroU8::new);
            let semaphore = permits.map(|permits| ModelChoice::Semaphore(Some(permits)));
            [ModelChoice::ReentrantLock, ModelChoice::Lock].into_iter().chain(semaphore).collect()
        }
        _ => Vec::new(),
    }
}

/// What is invalid may be so only because nobody said what registers hold before any write.
fn judge_beginning(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    judgement: Judgement,
    all: &Interpretations,
) -> Judgement {
    match judgement.examination.model {
        _ if all.initial_is_known => judgement,
        ModelChoice::Register | ModelChoice::CasRegister | ModelChoice::Kv => {
            judge_with_initial(history, traces, judging, judgement, all.nulls)
        }
        ModelChoice::Counter | ModelChoice::PlainCounter => {
            judge_with_count(history, traces, judging, judgement)
        }
        _ => judgement,
    }
}

/// A counter that was read before any addition to it had begun may have begun with that number.
fn judge_with_count(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    judgement: Judgement,
) -> Judgement {
    let Some(first) = first_count(history) else { return judgement };
    let Some(counted) = with_count(history, first) else { return judgement };
    let with = judge_with(&counted, traces, judging);
    if with.verdict == Verdict::Invalid {
        return judgement;
    }
    let ways = [
        ("`--init 0`".to_owned(), &judgement),
        (format!("`{}`", initial_flag(&first.to_string())), &with),
    ];
    undecided(
        "a counter was read as nonzero before any add to it was invoked",
        &ways,
        judgement.clone(),
    )
}

/// What the first reads before any addition saw, if that is one number and not 0.
fn first_count(history: &History) -> Option<i64> {
    let mut begun_ns: FxHashMap<Option<KeyId>, u64> = FxHashMap::default();
    for addition in history.operations.iter().filter(|one| one.f != Function::Read) {
        let first_ns = begun_ns.entry(addition.key).or_insert(u64::MAX);
        *first_ns = addition.invoked_ns.min(*first_ns);
    }
    let is_before = |read: &&Operation| {
        let begun_ns = begun_ns.get(&read.key).copied().unwrap_or(u64::MAX);
        read.f == Function::Read
            && read.outcome == Outcome::Ok
            && read.returned_ns().is_some_and(|ended_ns| ended_ns < begun_ns)
    };
    let reads = history.operations.iter().filter(is_before);
    let mut seen = reads.filter_map(|read| read.observed()?.integer());
    let first = seen.next().filter(|first| *first != 0)?;
    seen.all(|other| other == first).then_some(first)
}

/// A value that was read before any write of it had begun may be what the register held at first.
fn judge_with_initial(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    judgement: Judgement,
    nulls: Nulls,
) -> Judgement {
    let unwritten = Unwritten::of(history);
    let Some(first) = unwritten.first() else { return judgement };
    let as_null = ("`--init nil`".to_owned(), &judgement);
    let (flag, other) =
        if !has_ranges(history) && unwritten.iter().all(|one| one.value == first.value) {
            (initial_flag(&first.value), with_initial(history, &first.value, nulls))
        } else {
            (String::new(), with_first_writes(history, &unwritten))
        };
    let Some(other) = other else { return judgement };
    let with = judge_with(&other, traces, judging);
    match with.verdict {
        // Whatever they held at first.
        Verdict::Invalid if flag.is_empty() || first.follows_read_of_null(history) => judgement,
        Verdict::Invalid => {
            let note = format!(
                "checked with `{flag}`, because a read returned this initial value before any \
                 write of the value was invoked; the history is also invalid without the flag"
            );
            Judgement { notes: with.notes.into_iter().chain([note]).collect(), ..with }
        }
        _ if flag.is_empty() => {
            let what = "some reads returned a value before any write of that value was invoked (if the \
                 values were written before the history began, record those writes too)";
            let as_read = (
                "the values of those reads treated as the registers' initial values".to_owned(),
                &with,
            );
            undecided(what, &[as_null, as_read], judgement.clone())
        }
        _ => undecided(
            "a value was read before any write of it was invoked",
            &[as_null, (format!("`{flag}`"), &with)],
            judgement.clone(),
        ),
    }
}

/// The option that names what was read, as far as the first value shows it.
fn flag_of_reads(history: &History) -> &'static str {
    let seen = history
        .operations
        .iter()
        .filter_map(|operation| operation.observed())
        .find(|&seen| seen != ValueId::NULL);
    let seen = seen.map(|seen| history.value(seen)).unwrap_or_default();
    match seen.as_bytes().first() {
        Some(b'{') if seen.starts_with("{\"set\":") => "such as `--model set` for a set",
        Some(b'{') => "such as `--model bank` for bank accounts",
        Some(b'[') => "such as `--model set` for a set",
        _ => "such as `--model register` for a register",
    }
}
