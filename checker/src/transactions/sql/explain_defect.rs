//! Explains an answer that is wrong in every order of the transactions.

use super::explain::{
    AnomalyExplanation, DUPLICATE_KEY, INDEX_DISAGREES, LOST_UPDATE, PHANTOM, WRONG_COUNT,
};
use super::group::SqlTransaction;
use super::statement::{RecordedStatement, ReturnedRow, StatementAnswer, StatementKind};
use super::text::{format_row, name_statement};
use super::versions::{AnswerDefect, AnswerDefectKind, StatementRef};
use super::wording::CounterexampleNames;
use crate::history::operation::Outcome;

const ABORTED_READ: &str = "aborted read (G1a)";
const CORRUPT_ROW: &str = "corrupt row";
const MISSED_OWN_WRITE: &str = "missed own write";

pub(super) fn explain_defect(
    names: CounterexampleNames<'_>,
    defect: &AnswerDefect,
) -> AnomalyExplanation {
    let statement = names.get(defect.at);
    let row = defect.row.map(|position| &statement.rows()[position]);
    let writer = |write: i64| {
        (1..).zip(names.shown).find_map(|(number, transaction)| {
            let found = transaction.statements.iter().find(|it| it.write == Some(write))?;
            Some((number, transaction.outcome, found))
        })
    };
    let (anomaly, why) = match defect.kind {
        AnswerDefectKind::Garbage => (CORRUPT_ROW, "which no write can have caused".into()),
        AnswerDefectKind::UncommittedWrite(write) | AnswerDefectKind::UnreportedWrite(write) => {
            match writer(write) {
                Some((number, Outcome::Fail, _)) => {
                    (ABORTED_READ, format!("but T{number}, which made write {write}, failed"))
                }
                Some((number, _, found)) if found.is_undone => (
                    ABORTED_READ,
                    format!("but T{number} rolled back write {write} to a savepoint"),
                ),
                _ => (CORRUPT_ROW, format!("but no write {write} returned this version of the row")),
            }
        }
        AnswerDefectKind::DivergentTrail(other) => {
            let same = |it: &&ReturnedRow| row.is_some_and(|row| row.id() == it.id());
            let seen = names.get(other).rows().iter().find(same).map(format_row);
            let why = format!(
                "but {} returned {}; the row cannot have had both sequences of writes",
                names.statement(other),
                seen.unwrap_or_default()
            );
            (LOST_UPDATE, why)
        }
        AnswerDefectKind::WrongContent => {
            let is_outdated = row.is_some_and(|row| {
                let mut earlier = row.trail.iter().filter_map(|write| writer(*write));
                row.trail.len() > 1 && earlier.any(|(.., it)| it.value == Some(row.value))
            });
            let anomaly = if is_outdated { INDEX_DISAGREES } else { CORRUPT_ROW };
            (anomaly, "but the writes in its trail gave it another key or value".into())
        }
        AnswerDefectKind::RepeatedRow => ("duplicate row", "and returned it twice".into()),
        AnswerDefectKind::OutsidePredicate => {
            (INDEX_DISAGREES, "but the statement does not select that row".into())
        }
        AnswerDefectKind::IntermediateVersion => (
            "intermediate read (G1b)",
            "but the transaction that wrote the version that it found replaced it before its commit".into(),
        ),
        AnswerDefectKind::MissedOwnWrite | AnswerDefectKind::TooManyRows
            if statement.found_key_taken() =>
        {
            let own = names.committed[defect.at.transaction];
            match own.last_write_of(statement.predicate.1, defect.at.statement) {
                Some((_, row)) => (
                    MISSED_OWN_WRITE,
                    format!("but its own transaction had deleted {}", format_row(row)),
                ),
                None => (PHANTOM, "but no committed row had this key at that time".into()),
            }
        }
        AnswerDefectKind::MissedOwnWrite => (
            if statement.kind == StatementKind::Insert { DUPLICATE_KEY } else { MISSED_OWN_WRITE },
            "which contradicts the earlier writes of its own transaction".into(),
        ),
        AnswerDefectKind::TooManyRows => match statement.kind {
            StatementKind::Keys => (INDEX_DISAGREES, "but fewer rows ever matched".into()),
            _ => (WRONG_COUNT, "but fewer rows ever matched".into()),
        },
    };
    let returned = |row| format!("{} returned {}", names.statement(defect.at), format_row(row));
    let because =
        vec![format!("{}, {why}", row.map_or_else(|| names.outcome(defect.at), returned))];
    AnomalyExplanation { anomaly, because, arrows: Vec::new() }
}

/// Names the rows that cannot have refused an insert, because they were gone in real time.
pub(super) fn explain_stale_rows(names: CounterexampleNames<'_>) -> Vec<String> {
    let mut sentences = Vec::new();
    for (transaction, own) in names.committed.iter().enumerate() {
        for (statement, insert) in
            own.statements.iter().enumerate().filter(|it| it.1.found_key_taken())
        {
            let earlier =
                names.committed.iter().enumerate().filter(|it| it.1.end_ns < own.begin_ns);
            sentences.extend(earlier.filter_map(|(deleter, it)| {
                let (write, row) = it.last_write_of(insert.predicate.1, it.statements.len())?;
                write.value.is_none().then(|| {
                    format!(
                        "{} cannot have seen {}: {} had deleted it when {} began",
                        names.statement(StatementRef { transaction, statement }),
                        format_row(row),
                        names.transaction(deleter),
                        names.transaction(transaction)
                    )
                })
            }));
        }
    }
    sentences
}

/// A key that a statement found although only aborted writes had put it there. Unlike a row, a key
/// has no trail that names its writer.
pub(super) struct AbortedKeyRead<'a> {
    key: i64,
    reader: (&'a SqlTransaction, &'a RecordedStatement),
    pub(super) writer: (&'a SqlTransaction, &'a RecordedStatement),
}

impl<'a> AbortedKeyRead<'a> {
    /// Finds such a read in `reduced`, and its writer in the `recorded` group.
    pub(super) fn find(
        reduced: &'a [SqlTransaction],
        recorded: &'a [SqlTransaction],
    ) -> Option<AbortedKeyRead<'a>> {
        let statements = |group: &'a [SqlTransaction]| {
            group.iter().flat_map(|it| it.statements.iter().map(move |statement| (it, statement)))
        };
        let is_aborted = |(of, it): &(&SqlTransaction, &RecordedStatement)| {
            of.outcome == Outcome::Fail || it.is_undone
        };
        let find_writer = |reader: (&'a SqlTransaction, &'a RecordedStatement), key: i64| {
            let is_source = |(_, write): &(&SqlTransaction, &RecordedStatement)| {
                // A write without an answer may have changed any row that it selects.
                let mut rows = statements(recorded).flat_map(|it| it.1.rows());
                reader.1.predicate.matches(key, write.value)
                    && match write.answer {
                        StatementAnswer::Missing if write.kind.is_keyed() => {
                            write.predicate.1 == key
                        }
                        StatementAnswer::Missing => rows.any(|it| {
                            it.key == key && write.predicate.matches(key, Some(it.value))
                        }),
                        _ => write.rows().iter().any(|row| row.key == key),
                    }
            };
            let in_time = statements(recorded).filter(|it| it.0.begin_ns <= reader.0.end_ns);
            let mut sources = in_time.chain(statements(reduced)).filter(is_source);
            let writer = sources.try_fold(None, |_, it| is_aborted(&it).then_some(Some(it)))??;
            Some(AbortedKeyRead { key, reader, writer })
        };
        statements(reduced).filter(|it| it.0.outcome == Outcome::Ok).find_map(
            |reader| match &reader.1.answer {
                StatementAnswer::Keys(keys) => {
                    keys.iter().find_map(|key| find_writer(reader, *key))
                }
                _ if reader.1.found_key_taken() => find_writer(reader, reader.1.predicate.1),
                _ => None,
            },
        )
    }

    pub(super) fn explain(&self, shown: &[SqlTransaction]) -> AnomalyExplanation {
        let [reader, writer] = [self.reader, self.writer].map(|(of, statement)| {
            let number = shown.iter().take_while(|it| it.index != of.index).count() + 1;
            format!("T{number}'s {}", name_statement(statement))
        });
        let because = vec![format!(
            "{reader} found k = {}, but no committed transaction had written such a row; \
             {writer}, which was rolled back, would explain it",
            self.key
        )];
        AnomalyExplanation { anomaly: ABORTED_READ, because, arrows: Vec::new() }
    }
}
