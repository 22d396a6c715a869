//! Certificates for the isolation levels of an SQL history, and their verification by replay.

use serde::{Deserialize, Serialize};

use super::super::level::IsolationLevel;
use super::super::proof::InvalidLevelProof;
use super::group::{GroupOperations, GroupReader, SqlTransaction, promote_replica_reads};
use super::model::SqlModel;
use super::reduce::GroupReduction;
use super::unanswered::{guess_answers, has_unanswered_writes};
use super::verify::GroupVerifier;
use crate::history::History;

/// A certificate that an SQL history satisfies or violates one isolation level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SqlLevelProof {
    pub(super) level: String,
    pub(super) claim: SqlProofClaim,
}

/// The evidence in a proof.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum SqlProofClaim {
    /// For each group, its commits as indexes of operations, and the guess about lost answers.
    Holds(Vec<(Vec<u32>, Option<u8>)>),
    /// The reductions leave transactions of this group for which no order exists.
    Violated { group: String, reductions: Vec<GroupReduction> },
}

impl SqlLevelProof {
    /// Verifies the proof by executing the statements on a table, without the checker's search.
    /// Returns the level, and whether it holds; `None` if the proof leaves that open, because a
    /// group has too many orders to try or only replicas answered its final reads.
    ///
    /// # Errors
    /// If the proof is not valid for `history`.
    pub fn verify(
        &self,
        history: &History,
    ) -> Result<Option<(IsolationLevel, bool)>, InvalidLevelProof> {
        let model = self.level.parse().ok().and_then(SqlModel::from_level);
        let model = model.ok_or_else(|| {
            InvalidLevelProof(format!("`{}` is not a level of SQL histories", self.level))
        })?;
        let reader = GroupReader::new(history);
        let read = |group: &GroupOperations| reader.read(group, false).map_err(InvalidLevelProof);
        let groups = reader.groups();
        let holds = match &self.claim {
            SqlProofClaim::Holds(orders) if orders.len() != groups.len() => {
                return Err(InvalidLevelProof("the proof needs one order for each group".into()));
            }
            SqlProofClaim::Holds(orders) => {
                let mut is_proved = true;
                for (group, (order, guess)) in groups.iter().zip(orders) {
                    let recorded = read(group)?;
                    let guessed = guess.map(|guess| guess_answers(&recorded, guess));
                    is_proved &= verify_order(guessed.as_ref().unwrap_or(&recorded), order, model)
                        .ok_or_else(|| {
                            InvalidLevelProof(format!(
                                "the order for the group `{}` does not satisfy {}",
                                group.name, self.level
                            ))
                        })?;
                }
                is_proved.then_some(true)
            }
            SqlProofClaim::Violated { group, reductions } => {
                let found = groups.iter().find(|it| it.name == *group);
                let unknown = || InvalidLevelProof(format!("the history has no group `{group}`"));
                let recorded = read(found.ok_or_else(unknown)?)?;
                // What violates the weaker rules violates the others too.
                let lenient = SqlModel { is_lenient: true, ..model };
                verify_violation(recorded.clone(), reductions, model).or_else(|error| {
                    verify_violation(recorded, reductions, lenient).or(Err(error))
                })?
            }
        };
        Ok(holds.map(|holds| (model.level(), holds)))
    }
}

/// Returns whether `order` proves that the group satisfies `model`, or `None` if it is no valid
/// order.
fn verify_order(group: &[SqlTransaction], order: &[u32], model: SqlModel) -> Option<bool> {
    // A replica's final read excludes lost rows only if it is up to date.
    let promoted = promote_replica_reads(group);
    let strict = GroupVerifier { transactions: promoted.as_deref().unwrap_or(group), model };
    if strict.accepts(order) {
        return Some(true);
    }
    let lenient =
        GroupVerifier { transactions: group, model: SqlModel { is_lenient: true, ..model } };
    lenient.accepts(order).then(|| strict.has_order() == Some(true))
}

fn verify_violation(
    recorded: Vec<SqlTransaction>,
    reductions: &[GroupReduction],
    model: SqlModel,
) -> Result<Option<bool>, InvalidLevelProof> {
    let invalid = |why: &str| InvalidLevelProof(why.into());
    if has_unanswered_writes(&recorded) {
        return Err(invalid("a transaction of the group may have changed unknown rows"));
    }
    let reduced = reductions.iter().try_fold(recorded, |group, step| step.apply(&group, model));
    let transactions = &reduced.ok_or_else(|| invalid("the proof drops a write that matters"))?;
    match (GroupVerifier { transactions, model }).has_order() {
        Some(true) => {
            Err(invalid("the proof's transactions have an order that satisfies the level"))
        }
        result => Ok(result),
    }
}
