//! Checks one reading of a file. Where that needs a guess, such as the model or the initial value, the
//! other possibilities must give the same verdict.

use std::num::NonZeroU8;

use rustc_hash::FxHashMap;

use super::agreement::{conflicting_verdicts_result, describe_conflict};
use super::unknown_functions;
use super::unnamed_clients::has_owners;
use crate::check::isolation::{assume_initial_value, format_init_option};
use crate::check::{
    CheckAssumptions, CheckOptions, CheckResult, ModelChoiceSource, NodeTraceAvailability,
    check_history_with, check_with_assumptions,
};
use crate::finding::{Assumption, Remedy, Rule, RuleFinding};
use crate::formats::interpret::{
    HistoryInterpretations, NullReadSemantics, SetElementOrigin, UnwrittenValue,
    infer_element_origin, with_initial_count, with_initial_value, with_initial_writes,
};
use crate::history::History;
use crate::history::operation::{KeyId, OpFunction, Operation, Outcome};
use crate::history::values::ValueId;
use crate::invariants::{
    InvariantRule, has_fencing_tokens, has_stale_fencing_token, max_permits_held,
    results_look_unrelated_to_counter,
};
use crate::model::ModelChoice;
use crate::note::Note;
use crate::verdict::{CheckDepth, Verdict};

/// Checks one interpretation of a history file. Where the checker must guess the model, the initial
/// state or what an `add` returns, it also tries the alternatives, so that a wrong guess is not
/// reported as a violation. If the result is about such an alternative, that is put in `rewritten`.
pub(super) fn check_interpretation(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    (interpretations, rewritten): (&HistoryInterpretations, &mut Option<History>),
) -> CheckResult {
    let has_declared_model =
        history.is_recorded_by_squall() && ModelChoice::from_header(history).is_some();
    if has_declared_model || history.has_sql_transactions() {
        return check_with_assumptions(history, traces, config, assumptions);
    }
    let mut check = |history: &History| {
        check_trying_alternative_guesses(
            history,
            traces,
            config,
            assumptions,
            (interpretations, rewritten),
        )
    };
    if config.model.is_some_and(|model| model.object_noun() == ModelChoice::Counter.object_noun()) {
        // A counter that is only read keeps its initial value, like a register.
        let only_reads = history.operations.iter().all(|operation| operation.f == OpFunction::Read);
        if only_reads && history.initial.is_some() {
            let as_register = CheckOptions { model: Some(ModelChoice::Register), ..*config };
            return check_with_assumptions(history, traces, &as_register, assumptions);
        }
        return check(history);
    }
    match infer_element_origin(history) {
        None | Some((SetElementOrigin::Argument, _)) => check(history),
        Some((SetElementOrigin::Returned, returned)) => {
            let mut result = check(&returned);
            result.notes.push(Note::ResultsAsElements);
            rewritten.get_or_insert(returned);
            result
        }
        Some((SetElementOrigin::Ambiguous, returned)) => {
            let (by_argument, returned) = (check(history), check(&returned));
            if by_argument.verdict == returned.verdict {
                return by_argument;
            }
            let reason = "add or enqueue operations returned values that may or may not be the added \
                 elements (record only the element to avoid this)";
            let alternatives = [
                ("each operation's argument treated as the added element".to_owned(), &by_argument),
                (
                    "each operation's return value treated as the added element".to_owned(),
                    &returned,
                ),
            ];
            conflicting_verdicts_result(reason, &alternatives, by_argument.clone())
        }
    }
}

/// Checks a history. If the model or the initial state had to be guessed, also checks whether
/// another guess would change the verdict.
///
/// One guess is left to the caller: whether an `add` or `enqueue` stores its argument or its return
/// value.
fn check_trying_alternative_guesses(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    file: (&HistoryInterpretations, &mut Option<History>),
) -> CheckResult {
    let result = check_with_assumptions(history, traces, config, assumptions);
    let model = result.examination.model;
    let is_guessed = result.examination.chosen == ModelChoiceSource::Guessed;
    let is_screened_out =
        assumptions.depth == CheckDepth::Screening && result.verdict == Verdict::Invalid;
    if result.levels.is_some() || is_screened_out {
        return result;
    }
    if is_guessed
        && result.verdict == Verdict::Unknown
        && let Some(question) =
            unknown_functions::unknown_functions_finding(history, &file.0.fields)
    {
        let line = result.most_severe_finding().map(|finding| finding.message.clone());
        return result.with_findings(vec![question.with_evidence(line)]);
    }
    if result.verdict == Verdict::Unknown {
        return unknown_functions::add_custom_model_hint(result);
    }
    if result.verdict != Verdict::Invalid {
        let has_stale_token =
            is_guessed && model == ModelChoice::Mutex && has_stale_fencing_token(history);
        return if has_stale_token && result.verdict == Verdict::Valid {
            cross_check_with_other_models(
                history,
                traces,
                config,
                result,
                &[ModelChoice::FencedLock],
            )
        } else {
            result
        };
    }
    let has_only_reads = history.operations.iter().all(|operation| operation.f == OpFunction::Read);
    // Without a witness, the violation is another one, such as a crash.
    if is_guessed && has_only_reads && result.witness.is_some() {
        let message = format!(
            "this history has only reads, so its model cannot be inferred; set it with `--model`, \
             {}",
            suggest_model_flag(history)
        );
        return result.withdrawn(
            RuleFinding::unknown(Rule::Interpretation, message).with_remedy(Remedy::ChooseModel),
        );
    }
    let mut weaker = if is_guessed { weaker_models(history, model) } else { Vec::new() };
    if file.0.omissions.lacks_clients {
        weaker.retain(|it| !has_owners(*it));
    }
    let result = cross_check_with_other_models(history, traces, config, result, &weaker);
    match result.verdict {
        Verdict::Invalid => {
            recheck_with_inferred_initial_state(history, traces, config, result, file)
        }
        _ => result,
    }
}

/// Checks whether the verdict depends on which model was guessed. Rechecks the history under each
/// of the `others` that applies to it. If any disagrees with `result`, returns an unknown verdict
/// that lists those models.
fn cross_check_with_other_models(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    result: CheckResult,
    others: &[ModelChoice],
) -> CheckResult {
    let is_supported = |model: &&ModelChoice| {
        InvariantRule::for_model(**model).is_none_or(|rule| rule.supports_all_operations(history))
    };
    let results = others.iter().filter(is_supported).map(|&model| {
        (
            model,
            check_history_with(history, traces, &CheckOptions { model: Some(model), ..*config }),
        )
    });
    let differ: Vec<(ModelChoice, CheckResult)> =
        results.filter(|(_, other)| other.verdict != result.verdict).collect();
    if differ.is_empty() {
        return result;
    }
    let flag = |model: ModelChoice| format!("`--model {}`", model.name());
    let mut alternatives = vec![(flag(result.examination.model), &result)];
    alternatives.extend(differ.iter().map(|(model, other)| (flag(*model), other)));
    let finding =
        describe_conflict("the model cannot be inferred from the operations", &alternatives);
    let guessed = result.examination.model.name().to_string();
    let condition = format!("the store promises the model `{guessed}`");
    let assumption = Assumption { condition, option: "--model", value: guessed };
    result.withdrawn(finding.with_remedy(Remedy::Assume(assumption)))
}

/// Returns the more lenient models that the user may have meant instead of the guessed `model`. For
/// example, a queue may be an unordered queue. checker/docs/models.md lists them.
fn weaker_models(history: &History, model: ModelChoice) -> Vec<ModelChoice> {
    match model {
        ModelChoice::Queue => vec![ModelChoice::UnorderedQueue, ModelChoice::TotalQueue],
        ModelChoice::UnorderedQueue => vec![ModelChoice::TotalQueue],
        ModelChoice::Bank => vec![ModelChoice::OverdraftBank],
        ModelChoice::Ledger => vec![ModelChoice::OverdraftBank],
        ModelChoice::Set => vec![ModelChoice::TolerantSet],
        ModelChoice::Counter => {
            let plain =
                results_look_unrelated_to_counter(history).then_some(ModelChoice::PlainCounter);
            [ModelChoice::TolerantCounter].into_iter().chain(plain).collect()
        }
        ModelChoice::Mutex => {
            // Fencing tokens indicate a lock rather than a semaphore.
            let permits = if has_fencing_tokens(history) { 0 } else { max_permits_held(history) };
            let permits = u8::try_from(permits).ok().and_then(NonZeroU8::new);
            let semaphore = permits.map(|permits| ModelChoice::Semaphore(Some(permits)));
            [ModelChoice::ReentrantLock, ModelChoice::Lock].into_iter().chain(semaphore).collect()
        }
        _ => Vec::new(),
    }
}

/// Rechecks an invalid history with an initial state inferred from its reads. The violation may
/// only mean that the store was not empty at the start.
fn recheck_with_inferred_initial_state(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    result: CheckResult,
    (interpretations, rewritten): (&HistoryInterpretations, &mut Option<History>),
) -> CheckResult {
    match result.examination.model {
        _ if interpretations.initial_is_known => result,
        ModelChoice::Register
        | ModelChoice::CasRegister
        | ModelChoice::WeakRegister(_)
        | ModelChoice::Kv => recheck_registers_with_inferred_start(
            history,
            traces,
            config,
            result,
            (interpretations.nulls, rewritten),
        ),
        ModelChoice::Counter | ModelChoice::PlainCounter => {
            recheck_counter_with_inferred_start(history, traces, config, result)
        }
        _ => result,
    }
}

/// Rechecks a counter that may not have started at 0. If a value was read before the first `add`
/// was invoked, that is taken as the initial value.
fn recheck_counter_with_inferred_start(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    result: CheckResult,
) -> CheckResult {
    let Some(first) = infer_initial_count(history) else { return result };
    let Some(counted) = with_initial_count(history, first) else { return result };
    let rechecked = check_history_with(&counted, traces, config);
    if rechecked.verdict == Verdict::Invalid {
        return result;
    }
    let alternatives = [
        ("`--init 0`".to_owned(), &result),
        (format!("`{}`", format_init_option(&first.to_string())), &rechecked),
    ];
    let reason = "a counter was read as nonzero before any add to it was invoked";
    let finding = describe_conflict(reason, &alternatives);
    result.withdrawn(finding.with_remedy(assume_initial_value(&first.to_string())))
}

/// Returns the value of all reads before the first addition, if they agree and it is not 0.
fn infer_initial_count(history: &History) -> Option<i64> {
    let mut begun_ns: FxHashMap<Option<KeyId>, u64> = FxHashMap::default();
    for addition in history.operations.iter().filter(|one| one.f != OpFunction::Read) {
        let first_ns = begun_ns.entry(addition.key).or_insert(u64::MAX);
        *first_ns = addition.invoked_ns.min(*first_ns);
    }
    let is_before = |read: &&Operation| {
        let begun_ns = begun_ns.get(&read.key).copied().unwrap_or(u64::MAX);
        read.f == OpFunction::Read
            && read.outcome == Outcome::Ok
            && read.returned_ns().is_some_and(|ended_ns| ended_ns < begun_ns)
    };
    let reads = history.operations.iter().filter(is_before);
    let mut seen = reads.filter_map(|read| read.observed()?.integer());
    let first = seen.next().filter(|first| *first != 0)?;
    seen.all(|other| other == first).then_some(first)
}

/// Rechecks registers that may not have started empty. A value that was read before anyone wrote it
/// is taken as the register's initial value.
fn recheck_registers_with_inferred_start(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    result: CheckResult,
    (nulls, rewritten): (NullReadSemantics, &mut Option<History>),
) -> CheckResult {
    let unwritten = UnwrittenValue::find_all(history);
    let Some(first) = unwritten.first() else { return result };
    let as_null = ("`--init nil`".to_owned(), &result);
    let (flag, other) = if !history.has_multi_key_operations()
        && unwritten.iter().all(|one| one.value == first.value)
    {
        (format_init_option(&first.value), with_initial_value(history, &first.value, nulls))
    } else {
        (String::new(), with_initial_writes(history, &unwritten))
    };
    let Some(other) = other else { return result };
    let mut rechecked = check_history_with(&other, traces, config);
    let named = |f: OpFunction| history.operations.iter().filter(move |it| it.f == f);
    let finds_null = named(OpFunction::Read).any(|it| it.observed() == Some(ValueId::NULL));
    let has_delete = named(OpFunction::Write).any(|it| it.argument == ValueId::NULL);
    match rechecked.verdict {
        // The history is invalid whatever the initial values were.
        Verdict::Invalid if flag.is_empty() || !first.could_be_initial(history) => result,
        // With an initial value, only a delete would explain a key without a value.
        Verdict::Invalid if finds_null && !has_delete => result,
        Verdict::Invalid => {
            *rewritten = Some(other);
            rechecked.notes.push(Note::InferredInitialValue(flag));
            rechecked
        }
        _ if flag.is_empty() => {
            let reason = "some reads returned a value before any write of that value was invoked (if the \
                 values were written before the history began, record those writes too)";
            let as_read = (
                "the values of those reads treated as the registers' initial values".to_owned(),
                &rechecked,
            );
            conflicting_verdicts_result(reason, &[as_null, as_read], result.clone())
        }
        _ => {
            let reason = "a value was read before any write of it was invoked";
            let finding = describe_conflict(reason, &[as_null, (format!("`{flag}`"), &rechecked)]);
            // Reads that list what was written belong to another data type.
            let is_collection = |text: &str| text.starts_with(['[', '{', '#']);
            let mut writes = named(OpFunction::Write).map(|it| history.value(it.argument));
            let is_other_type =
                is_collection(&first.value) && !writes.clone().any(|it| is_collection(&it));
            // A number such as 0 may well be both, but a text has more likely leaked from another key.
            let has_leaked = first.value.starts_with('"') && writes.any(|it| *it == *first.value);
            if is_other_type || has_leaked {
                return result.withdrawn(finding);
            }
            result.withdrawn(finding.with_remedy(assume_initial_value(&first.value)))
        }
    }
}

/// Suggests a `--model` option for a read-only history, based on the first value read.
fn suggest_model_flag(history: &History) -> &'static str {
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
