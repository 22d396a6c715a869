//! Builds the violation that a report shows from a group that violates a level.

use rustc_hash::FxHashSet;

use super::super::data::{self, Transaction};
use super::super::explain::{IsolationViolation, WitnessTransaction};
use super::super::level::Isolation;
use super::constraints::OrderConstraints;
use super::decide::{CommitScenario, GroupChecker, StopPoll};
use super::encode::EncodingFailure;
use super::explain::{AnomalyExplanation, INDEX_DISAGREES, RefutationExplainer};
use super::explain_defect::{AbortedKeyRead, explain_defect, explain_stale_rows};
use super::group::{GroupOperations, GroupReader, SqlTransaction};
use super::model::SqlModel;
use super::reduce::{GroupReduction, ReducedGroup, without_failed};
use super::solver::{PointOrderSolver, SolverResult};
use super::statement::{RecordedStatement, StatementAnswer, StatementKind};
use super::text::{format_row, format_transaction, name_statement};
use super::wording::{ConstraintWording, CounterexampleNames};
use crate::history::History;
use crate::history::operation::Outcome;

/// The search budget for the explanation, which repeats a search that has finished before.
const EXPLANATION_BUDGET: u64 = u64::MAX;

/// A violation, with what its proof needs.
#[derive(Debug, Clone)]
pub(super) struct SqlCounterexample {
    pub(super) violation: IsolationViolation,
    pub(super) group: String,
    pub(super) reductions: Vec<GroupReduction>,
    /// The numbers of transactions and statements.
    pub(super) size: (usize, usize),
}

impl SqlCounterexample {
    /// Shrinks and explains a group that violates `model`.
    pub(super) fn find(
        (history, reader): (&History, &GroupReader<'_>),
        group: &GroupOperations,
        model: SqlModel,
        is_stopped: StopPoll<'_>,
    ) -> Option<SqlCounterexample> {
        let recorded = reader.read(group, true).ok()?;
        let reduced = ReducedGroup::shrink(without_failed(&recorded), model, is_stopped);
        let aborted_read = AbortedKeyRead::find(&reduced.transactions, &recorded);
        let aborted_write = aborted_read.as_ref().and_then(|it| it.writer.1.write);
        let shown = with_aborted_writers(&reduced.transactions, &recorded, aborted_write);
        let mut explanation = match aborted_read {
            Some(read) => read.explain(&shown),
            None => explain(&shown, model, is_stopped)?,
        };
        let mut transactions: Vec<_> = shown.iter().map(|it| describe(history, it)).collect();
        if let Some((sentence, index, finder)) = find_index_disagreement(&shown, &recorded, model) {
            explanation.anomaly = INDEX_DISAGREES;
            explanation.because.push(sentence);
            let mut with_finder = shown[index].clone();
            with_finder.statements.extend(finder);
            transactions[index].text = format_transaction(&with_finder);
        }
        let AnomalyExplanation { anomaly, mut because, arrows } = explanation;
        because.extend(explain_unmentioned(&shown, &because));
        let violation = IsolationViolation {
            level: model.level(),
            anomaly,
            transactions,
            because,
            arrows,
            others: 0,
            has_file_times: true,
            process_names: Vec::new(),
            history: reader.format_history(&group.name, &shown),
        };
        let (group, size) = (group.name.clone(), reduced.size());
        Some(SqlCounterexample { violation, group, reductions: reduced.steps, size })
    }
}

fn describe(history: &History, transaction: &SqlTransaction) -> WitnessTransaction {
    let operation = &history.operations[transaction.index as usize];
    let outcome = match transaction.outcome {
        Outcome::Ok => data::Outcome::Ok,
        Outcome::Fail => data::Outcome::Fail,
        Outcome::Unknown => data::Outcome::Unknown,
    };
    WitnessTransaction {
        place: transaction.index,
        text: format_transaction(transaction),
        transaction: Transaction {
            process: operation.process,
            invoked_ns: operation.invoked_ns,
            returned_ns: operation.returned_ns().unwrap_or(u64::MAX),
            lines: [operation.invoke_line, operation.complete_line],
            outcome,
            op_range: [0, 0],
        },
    }
}

/// Adds the failed and the undone writes that the answers in `reduced` show, and `other_write`.
fn with_aborted_writers(
    reduced: &[SqlTransaction],
    recorded: &[SqlTransaction],
    other_write: Option<i64>,
) -> Vec<SqlTransaction> {
    let shown = || reduced.iter().flat_map(|it| &it.statements);
    let writes: FxHashSet<i64> = shown().filter_map(|it| it.write).collect();
    let trails = shown().flat_map(RecordedStatement::rows).flat_map(|row| &row.trail);
    let without_writer: FxHashSet<i64> =
        trails.copied().chain(other_write).filter(|it| !writes.contains(it)).collect();
    let is_shown_without_writer = |write: i64| without_writer.contains(&write);
    let restore = |transaction: &SqlTransaction| {
        let kept = reduced.iter().find(|it| it.index == transaction.index);
        let aborted = transaction.statements.iter().filter(|it| {
            (it.is_undone || transaction.outcome == Outcome::Fail)
                && it.write.is_some_and(is_shown_without_writer)
        });
        let statements = aborted.chain(kept.iter().flat_map(|it| &it.statements)).cloned();
        let restored = SqlTransaction { statements: statements.collect(), ..*transaction };
        (!restored.statements.is_empty()).then_some(restored)
    };
    recorded.iter().filter_map(restore).collect()
}

fn explain(
    shown: &[SqlTransaction],
    model: SqlModel,
    is_stopped: StopPoll<'_>,
) -> Option<AnomalyExplanation> {
    let mut checker = GroupChecker::new(shown);
    let optional: Vec<String> = checker.optional.iter().map(|it| format!("T{}", it + 1)).collect();
    let CommitScenario { committed, rows } = checker.scenario(0);
    let names = CounterexampleNames { shown, committed };
    let built =
        rows.as_ref().map_err(|defect| EncodingFailure::Defect(defect.clone())).and_then(|group| {
            Ok((group, OrderConstraints::build((committed, group), model, true, is_stopped)?))
        });
    let mut explanation = match built {
        Err(EncodingFailure::Defect(defect)) => explain_defect(names, &defect),
        Err(EncodingFailure::Stopped) => return None,
        Ok((group, ref constraints)) => {
            let mut budget = EXPLANATION_BUDGET;
            let SolverResult::Refuted(refutation) =
                PointOrderSolver::solve(constraints, group, &mut budget)
            else {
                return None;
            };
            RefutationExplainer { wording: ConstraintWording { names, group, constraints }, model }
                .explain(&refutation)
        }
    };
    if !model.allows_stale_refusals() {
        explanation.because.extend(explain_stale_rows(names));
    }
    if !optional.is_empty() {
        explanation.because.push(format!(
            "the outcome of {} is unknown, and a commit would not help",
            optional.join(" and ")
        ));
    }
    Some(explanation)
}

/// Looks for a transaction of the counterexample that finds a row by one column, and misses it by
/// the other although no recorded write can have changed that. Returns the sentence, the position of
/// the transaction, and the statement that found the row unless it is shown already.
fn find_index_disagreement(
    shown: &[SqlTransaction],
    recorded: &[SqlTransaction],
    model: SqlModel,
) -> Option<(String, usize, Option<RecordedStatement>)> {
    let needs_no_snapshot =
        matches!(model.isolation, Isolation::ReadCommitted | Isolation::StatementSnapshot);
    (1..).zip(shown).find_map(|(number, reduced)| {
        let whole = recorded.iter().find(|it| it.index == reduced.index)?;
        (needs_no_snapshot || whole.is_final()).then_some(())?;
        let is_shown =
            |it: &RecordedStatement| reduced.statements.iter().any(|own| own.asks_same_as(it));
        let reads = || whole.statements.iter().take_while(|it| !it.kind.is_write());
        let mut pairs = reads().flat_map(|one| reads().map(move |other| (one, other)));
        pairs.find_map(|(finder, misser)| {
            let uses_other_index =
                finder.predicate.0 != misser.predicate.0 || misser.kind == StatementKind::Keys;
            // Before the final reads, one statement may just have had a stale snapshot.
            let is_cited = is_shown(misser) && (is_shown(finder) || whole.is_final());
            (uses_other_index && is_cited).then_some(())?;
            let missed = finder.rows().iter().find(|row| {
                let is_missing = match &misser.answer {
                    StatementAnswer::Keys(keys) => !keys.contains(&row.key),
                    StatementAnswer::Rows(rows) => rows.iter().all(|it| it.id() != row.id()),
                    _ => false,
                };
                let writers = recorded
                    .iter()
                    .filter(|it| it.end_ns >= whole.begin_ns && it.begin_ns <= whole.end_ns);
                let mut writes =
                    writers.flat_map(SqlTransaction::live).filter(|it| it.1.has_effect());
                is_missing
                    && misser.predicate.matches(row.key, Some(row.value))
                    && !writes.any(|(_, it)| it.rows().iter().any(|it| it.id() == row.id()))
            })?;
            let sentence = format!(
                "T{number}'s {} returned {}, which its {} missed",
                name_statement(finder),
                format_row(missed),
                name_statement(misser)
            );
            Some((sentence, number - 1, Some(finder.clone()).filter(|it| !is_shown(it))))
        })
    })
}

/// Says why each transaction is shown that none of the `reasons` mentions.
fn explain_unmentioned(shown: &[SqlTransaction], reasons: &[String]) -> Vec<String> {
    let words = reasons.iter().flat_map(|it| it.split(|char: char| !char.is_ascii_alphanumeric()));
    let words: Vec<&str> = words.collect();
    let explain = |(number, transaction): (usize, &SqlTransaction)| {
        let name = Some(format!("T{number}")).filter(|name| !words.contains(&&**name))?;
        let writes = || transaction.statements.iter().filter(|it| it.has_effect());
        let sighting =
            (1..).zip(shown).filter(|(other, _)| *other != number).find_map(|(other, it)| {
                let mut rows = it.statements.iter().flat_map(RecordedStatement::rows);
                let row = rows.find(|row| {
                    writes().any(|it| it.write.is_some_and(|it| row.trail.contains(&it)))
                })?;
                Some(format!("T{other} found its write in {}", format_row(row)))
            });
        let why = sighting.unwrap_or_else(|| match writes().next() {
            Some(write) => {
                format!("its {} changes which rows the others can have seen", name_statement(write))
            }
            None => "its answers rule out other orders".into(),
        });
        Some(format!("{name} is shown because {why}"))
    };
    (1..).zip(shown).filter_map(explain).collect()
}
