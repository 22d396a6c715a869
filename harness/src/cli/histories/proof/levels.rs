//! Verifies the proofs of isolation levels, and derives a verdict from them.

use std::path::Path;

use anyhow::Result;
use squall_checker::history::History;
use squall_checker::transactions::data::TxnHistory;
use squall_checker::transactions::{
    IsolationLevel, LevelProof, SqlLevelProof, verify_proof as verify_level,
};
use squall_checker::verdict::Verdict;

use super::{invalid_proof_error, parse_proofs};

/// Verifies the proof of each isolation level, and derives from them the verdict for the required
/// `level`.
pub(super) fn verify_isolation_proofs(
    path: &Path,
    transactions: &TxnHistory,
    level: Option<IsolationLevel>,
    lines: &[(u64, String)],
) -> Result<(Verdict, String)> {
    let mut proved = Vec::new();
    for ((number, _), proof) in lines.iter().zip(parse_proofs::<LevelProof>(path, lines)?) {
        let replayed = verify_level(transactions, &proof);
        proved.push(
            replayed.map_err(|error| invalid_proof_error(path, *number, &error.to_string()))?,
        );
    }
    Ok(verdict_of_proved_levels(&proved, level, IsolationLevel::implies))
}

/// Verifies the proofs for SQL transactions. Without `level`, the history's header names it.
pub(super) fn verify_sql_proofs(
    path: &Path,
    history: &History,
    level: Option<IsolationLevel>,
    lines: &[(u64, String)],
) -> Result<(Verdict, String)> {
    let (mut proved, mut note) = (Vec::new(), "");
    for ((number, _), proof) in lines.iter().zip(parse_proofs::<SqlLevelProof>(path, lines)?) {
        match proof.verify(history) {
            Ok(Some(result)) => proved.push(result),
            Ok(None) => note = "\n  not verified: the proof leaves the order of a group open",
            Err(error) => return Err(invalid_proof_error(path, *number, &error.to_string())),
        }
    }
    let declared = || history.header.as_ref()?.settings.promises.as_ref()?.parse().ok();
    let (verdict, what) = verdict_of_proved_levels(
        &proved,
        level.or_else(declared),
        IsolationLevel::implies_with_predicates,
    );
    Ok((verdict, what + note))
}

/// Derives the verdict for the required `level` from the levels that are proved to hold or not.
fn verdict_of_proved_levels(
    proved: &[(IsolationLevel, bool)],
    level: Option<IsolationLevel>,
    implies: fn(IsolationLevel, IsolationLevel) -> bool,
) -> (Verdict, String) {
    let holds = |wanted: IsolationLevel| {
        proved.iter().find_map(|&(level, holds)| match holds {
            true if implies(level, wanted) => Some(true),
            false if implies(wanted, level) => Some(false),
            _ => None,
        })
    };
    let verdict = match level.map(holds) {
        Some(Some(true)) => Verdict::Valid,
        Some(Some(false)) => Verdict::Invalid,
        None if holds(IsolationLevel::STRICT_SERIALIZABLE) == Some(true) => Verdict::Valid,
        None if holds(IsolationLevel::READ_COMMITTED) == Some(false) => Verdict::Invalid,
        _ => Verdict::Unknown,
    };
    let named = |wanted: bool| {
        let levels = proved.iter().filter(|(_, holds)| *holds == wanted);
        let names: Vec<String> =
            levels.map(|(level, _)| format!("{} ({level})", level.title())).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    };
    (verdict, format!("isolation levels satisfied: {}; violated: {}", named(true), named(false)))
}
