//! Checks a history of transactions against all isolation levels in one pass.
//!
//! ```
//! use squall_checker::files::read_transactions;
//! use squall_checker::transactions::{IsolationReport, Options};
//!
//! // Two clients read the same list and both append to it.
//! let lines = r#"{"time":1,"process":0,"type":"invoke","f":"txn","value":[["r","x",null],["append","x",1]]}
//! {"time":2,"process":1,"type":"invoke","f":"txn","value":[["r","x",null],["append","x",2]]}
//! {"time":3,"process":0,"type":"ok","f":"txn","value":[["r","x",[]],["append","x",1]]}
//! {"time":4,"process":1,"type":"ok","f":"txn","value":[["r","x",[]],["append","x",2]]}"#;
//! let all = read_transactions(lines.as_bytes(), true).expect("only transactions").transactions;
//! let levels = IsolationReport::check(&all, &Options::default()).unwrap();
//! assert_eq!(levels.holds("prefix".parse().unwrap()), Some(true));
//! assert_eq!(levels.holds("snapshot-isolation".parse().unwrap()), Some(false));
//! assert_eq!(levels.violations[0].anomaly, "lost update");
//! ```
//!
//! The pipeline from history lines to the report:
//!
//! ```text
//! lines ─ scan, from_history ─► data ─ facts ─► edges ─► search ─► levels ─► witness ─► explain
//! ```
//!
//! [`data`] interns names and stores list reads as prefix lengths. `facts` infers which write each
//! read observed and the known part of each version order. `edges` builds the dependency graph of a
//! level. List reads reveal the version order, so cycle detection decides the level; where the
//! order is unknown, `search` looks for a valid one. `witness` removes transactions while the level
//! remains violated, and `ambiguous::brute_force` tries all orders of the rest.
//!
//! If a value is written more than once, or the history has micro-operations other than reads,
//! writes and appends, `ambiguous` first reduces it to a history with unique writes.

mod ambiguous;
mod anomaly;
mod budget;
mod check_level;
mod cycle;
pub mod data;
mod edges;
mod elements;
mod explain;
mod explain_anomaly;
mod facts;
mod finalize;
mod from_history;
mod from_operations;
mod graph;
mod initial;
mod interned;
mod interpret;
mod json_lines;
pub mod levels;
mod list_reads;
pub mod online;
mod precedence;
mod proof;
mod retried;
mod saturation;
mod scan;
mod search;
mod sql;
mod subhistory;
#[cfg(test)]
mod tests;
mod version_order;
mod visibility;
mod witness;
mod writers;

use rustc_hash::FxHashMap;

use self::ambiguous::AmbiguousHistoryReport;
use self::ambiguous::extended::MicroOpTable;
use self::data::Outcome;
pub(crate) use self::data::TxnHistory;
pub use self::explain::{IsolationViolation, WitnessTransaction};
use self::facts::TxnFacts;
pub use self::from_history::parse_transactions;
pub use self::from_operations::{convert_operations, extract_transactions};
pub(crate) use self::interpret::{NumberStringMismatch, TxnIntervals};
pub use self::level::{Isolation, IsolationLevel, OrderConstraint};
use self::levels::LevelResults;
use self::proof::InvalidLevelProof;
pub use self::proof::LevelProof;
pub(crate) use self::scan::{RawEventsAndErrors, TxnScanner};
pub(crate) use self::sql::SqlCheckOptions;
use self::sql::SqlResults;
pub use self::sql::{SqlIsolationSurvey, SqlLevelProof, SqlLevelTally};
use crate::history::models::level;
use crate::sorting::LightSort as _;
use crate::verdict::CheckDepth;

/// Maximum number of keys to report as the cause of an undecided level.
const REPORTED_KEYS_MAX: usize = 5;

/// The explanation for levels left undecided because the caller cancelled the check.
const STOPPED_REASON: &str = "the check was stopped before it finished";

/// Limits on the work that an isolation check may do.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// Work limit for each isolation level: the number of dependency edges that the search for a
    /// version order may visit.
    pub steps: u64,
    /// Cancellation callback, which is polled periodically. Once it returns `true`, the check stops
    /// and reports the remaining isolation levels as undecided.
    pub stop: Option<&'a (dyn Fn() -> bool + Sync)>,
    /// If set, only this level and strict serializability need a result, and no counterexample.
    screened_level: Option<IsolationLevel>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Options { steps: 300_000_000, stop: None, screened_level: None }
    }
}

impl std::fmt::Debug for Options<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut debug = f.debug_struct("Options");
        debug.field("steps", &self.steps).field("stop", &self.stop.is_some()).finish()
    }
}

impl<'a> Options<'a> {
    /// Sets the work limit for each isolation level: the number of dependency edges that the search
    /// may visit.
    pub fn with_steps(self, steps: u64) -> Options<'a> {
        Options { steps, ..self }
    }

    /// Sets or clears the cancellation callback.
    pub fn with_stop(self, stop: Option<&'a (dyn Fn() -> bool + Sync)>) -> Options<'a> {
        Options { stop, ..self }
    }

    /// Limits a screening to the `promised` level.
    pub(crate) fn with_depth(
        self,
        depth: CheckDepth,
        promised: Option<IsolationLevel>,
    ) -> Options<'a> {
        let screened_level = match depth {
            CheckDepth::Full => None,
            CheckDepth::Screening => promised.or(Some(IsolationLevel::STRICT_SERIALIZABLE)),
        };
        Options { screened_level, ..self }
    }
}

/// Error: two transactions wrote the same value to a key, so a read of that value could have come
/// from either.
///
/// [`IsolationReport::check`] never returns this error. Instead it tries each possible writer, or
/// leaves the isolation level undecided.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "two transactions wrote {value} to `{key}`, so the checker cannot determine which write a \
     read observed"
)]
pub struct AmbiguousReadError {
    key: String,
    value: String,
}

/// A value that the store may have held before the first transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssumedInitialValue {
    /// The key that was read.
    pub key: String,
    /// The value that was read although no transaction had written it.
    pub value: String,
    /// Whether the key holds a list and the value is one of its initial elements.
    pub in_list: bool,
    /// Whether the key is a counter and the value is its starting count.
    pub counts: bool,
}

/// The isolation levels that a history satisfies, violates or leaves undecided.
#[derive(Debug, Clone)]
pub struct IsolationReport {
    /// The strongest levels that are known to hold.
    pub strongest: Vec<IsolationLevel>,
    /// A violation for each of the weakest violated levels.
    pub violations: Vec<IsolationViolation>,
    /// The levels that could not be decided within the budget.
    pub undecided: Vec<IsolationLevel>,
    /// Up to five keys with an unknown version order, if a level is undecided.
    pub open_keys: Vec<String>,
    /// Explanations of why some isolation levels are undecided, one sentence each. They also say
    /// what it would take to decide them.
    pub open_because: Vec<String>,
    /// A value that the store is assumed to have held before the test began. The checker assumes so
    /// if a transaction read the value before any transaction wrote it.
    pub before: Option<AssumedInitialValue>,
    /// Number of reads in successful transactions. If there are none, the check is vacuous.
    pub n_reads: usize,
    /// Number of transactions by outcome: ok, failed, unknown.
    pub outcomes: [u64; 3],
    /// The level that the store claims to guarantee, if one was given.
    pub promised: Option<IsolationLevel>,
    /// The isolation level that the workload is designed to test, if the workload is recognised.
    /// For example, Jepsen's `long-fork` tests prefix consistency.
    pub asked: Option<IsolationLevel>,
    results: LevelResults,
    /// The result for each level if the store is assumed to have started empty. Present only if
    /// `results` assumes an initial value instead.
    results_if_empty: Option<LevelResults>,
    /// Whether some transaction read all keys at once.
    reads_all_keys: bool,
    /// For each transaction, whether the check treats it as committed. This may include
    /// transactions whose outcome is unknown.
    is_committed: Vec<bool>,
    /// Whether some read could have come from several writers. If so, a transaction order is
    /// offered as a proof only if the verifier can replay it.
    has_ambiguous_reads: bool,
    /// Whether the file has invocation and completion times for every transaction.
    pub(crate) has_real_time: bool,
    /// Replaces `results` for a history of SQL transactions.
    sql: Option<Box<SqlResults>>,
    /// The anomalies that need no search for cycles, each with the weakest isolation that forbids it.
    direct_anomalies: Vec<(Isolation, &'static str)>,
}

impl IsolationReport {
    /// Checks the history against every isolation level.
    ///
    /// # Errors
    /// None. A history with ambiguous reads is checked like any other.
    pub fn check(
        history: &TxnHistory,
        options: &Options<'_>,
    ) -> Result<IsolationReport, AmbiguousReadError> {
        Ok(IsolationReport::from_history(history, options))
    }

    pub(crate) fn from_history(history: &TxnHistory, options: &Options<'_>) -> IsolationReport {
        let mut levels = IsolationReport::check_one_interpretation(history, options);
        if levels.holds(IsolationLevel::STRICT_SERIALIZABLE) != Some(true)
            && let Some(found) = history.assuming_fetch_and_add()
        {
            levels = levels
                .merge_interpretations(IsolationReport::check_one_interpretation(&found, options));
        }
        if !levels.undecided.is_empty() && options.stop.is_some_and(|stop| stop()) {
            levels.open_because.insert(0, STOPPED_REASON.to_owned());
        }
        levels
    }

    /// Checks the history under one interpretation of its increments: they all return the new
    /// value, or they all return the old one.
    fn check_one_interpretation(history: &TxnHistory, options: &Options<'_>) -> IsolationReport {
        let is_basic = history.extended_ops.is_none() && !history.writes_null();
        if is_basic && let Ok(mut facts) = TxnFacts::from_history(history) {
            facts.stop = options.stop;
            let may_begin_with_values =
                !history.starts_empty && ambiguous::has_read_from_future(&facts);
            let levels = IsolationReport::check_with_unique_writes(facts, options);
            if !may_begin_with_values
                || levels.holds(IsolationLevel::STRICT_SERIALIZABLE) == Some(true)
            {
                return levels;
            }
            if is_cancelled(options) {
                return levels.downgrade_violations_to_undecided();
            }
            let has_begun_empty =
                ambiguous::infer_initial_states(history, &MicroOpTable::from_history(history))
                    .values
                    .is_empty();
            return if has_begun_empty {
                levels
            } else {
                IsolationReport::check_without_unique_writes(
                    history,
                    options,
                    Some(levels.results.remove_uncommitted_from_proofs(&levels.is_committed)),
                )
            };
        }
        IsolationReport::check_without_unique_writes(history, options, None)
    }

    /// Checks a history in which every written value is unique.
    fn check_with_unique_writes(facts: TxnFacts<'_>, options: &Options<'_>) -> IsolationReport {
        let history = facts.history;
        let results = match options.screened_level {
            Some(level) => LevelResults::screen(&facts, level, options.steps),
            None => LevelResults::check_all_levels(&facts, options.steps),
        };
        let is_explained = options.screened_level.is_none();
        let violated = if is_explained { results.weakest_violated() } else { Vec::new() };
        let violations = violated.into_iter().filter_map(|(level, cause)| {
            IsolationViolation::from_witness(
                history,
                level,
                &witness::find_witness(&facts, level, cause)?,
            )
        });
        let open_keys = || {
            let layout =
                edges::DependencyGraphBuilder::new(&facts, IsolationLevel::STRICT_SERIALIZABLE);
            let keys = layout.keys_with_unknown_version_order().take(REPORTED_KEYS_MAX);
            keys.map(|key| history.key_name(key).trim_matches('"').to_owned()).collect()
        };
        let violations = violations.collect();
        let undecided = results.undecided();
        let is_undecided = !undecided.is_empty();
        let is_uncommitted = |level: &IsolationLevel| level.isolation == Isolation::ReadUncommitted;
        let open_because =
            undecided.iter().any(is_uncommitted).then(|| retried::UNDECIDED_REASON.to_owned());
        IsolationReport {
            open_because: open_because.into_iter().collect(),
            open_keys: if is_undecided { open_keys() } else { Vec::new() },
            before: facts.initial_value_read.map(|before| AssumedInitialValue {
                key: history.key_name(before.key).trim_matches('"').to_owned(),
                value: history.value_text(before.value),
                in_list: !history.longest_lists[before.key.0 as usize].is_empty(),
                counts: false,
            }),
            n_reads: count_reads(history),
            direct_anomalies: (Isolation::DISTINCT.into_iter())
                .flat_map(|it| facts.anomalies.examples_violating(it))
                .map(|(it, _)| (it.weakest_violated_level(), explain_anomaly::anomaly_name(&it)))
                .collect(),
            asked: is_long_fork_workload(history).then_some(IsolationLevel {
                isolation: Isolation::Prefix,
                order: OrderConstraint::Free,
            }),
            ..IsolationReport::from_results(history, results, violations, facts.committed)
        }
    }

    /// Checks a history that the dependency graph alone cannot decide. Either a read has several
    /// possible writers, or there are operations other than reads, writes and appends.
    ///
    /// `known_results` come from an earlier check, if there was one. That check assumed that each
    /// register starts empty, or with a value that no transaction wrote.
    fn check_without_unique_writes(
        history: &TxnHistory,
        options: &Options<'_>,
        known_results: Option<LevelResults>,
    ) -> IsolationReport {
        let basic_ops = history.extended_ops.is_none().then(|| MicroOpTable::from_history(history));
        let Some(ops) = history.extended_ops.as_deref().or(basic_ops.as_ref()) else {
            return IsolationReport::from_results(
                history,
                LevelResults::default(),
                Vec::new(),
                Vec::new(),
            );
        };
        let report = ambiguous::check_levels(history, ops, options);
        let n_reads = ops.n_committed_reads(history);
        let committed = vec![true; history.len()];
        let name = |key: &data::TxnKey| history.key_name(*key).trim_matches('"').to_owned();
        // Any level that holds relies on this element having been in the list initially.
        let element = ambiguous::first_element_never_appended(history, ops).map(|(key, value)| {
            AssumedInitialValue {
                key: name(&key),
                value: history.value_text(value),
                in_list: true,
                counts: false,
            }
        });
        let levels = |report: AmbiguousHistoryReport| IsolationReport {
            before: element.clone(),
            open_keys: report.keys.iter().take(REPORTED_KEYS_MAX).map(name).collect(),
            open_because: report.undecided_reasons,
            reads_all_keys: ops.reads_all_keys,
            has_ambiguous_reads: true,
            n_reads,
            ..IsolationReport::from_results(
                history,
                report.results,
                report.violations,
                committed.clone(),
            )
        };
        let may_have_initial_values = !history.starts_empty
            && report.results.holds(IsolationLevel::STRICT_SERIALIZABLE) != Some(true);
        if may_have_initial_values && is_cancelled(options) {
            return levels(report).downgrade_violations_to_undecided();
        }
        let initial_states = if may_have_initial_values {
            ambiguous::infer_initial_states(history, ops)
        } else {
            Default::default()
        };
        let before = initial_states
            .values
            .first()
            .and_then(|first| ops.example_initial_value(history, first));
        let Some((key, value, counts)) = before else { return levels(report) };
        let check_from = |first: &_| {
            ambiguous::check_levels(
                history,
                &ops.with_initial_states(FxHashMap::clone(first)),
                options,
            )
        };
        let mut with_first = check_from(&initial_states.values[0]);
        let others: Vec<AmbiguousHistoryReport> =
            initial_states.values[1..].iter().map(check_from).collect();
        let mut alternatives: Vec<LevelResults> =
            others.iter().map(|other| other.results.clone()).collect();
        alternatives.extend(known_results);
        if !initial_states.is_complete {
            alternatives.push(LevelResults::default());
        }
        if !alternatives.is_empty() {
            alternatives.push(with_first.results);
            with_first.results = LevelResults::merge_alternatives(&alternatives);
            let broken = with_first.results.weakest_violated();
            let broken: Vec<IsolationLevel> = broken.into_iter().map(|(level, _)| level).collect();
            let mut violations = vec![with_first.violations];
            violations.extend(others.into_iter().map(|other| other.violations));
            with_first.violations =
                explain::merge_violations_across_initial_states(&violations, &broken);
        }
        IsolationReport {
            before: element.clone().or(Some(AssumedInitialValue {
                key,
                value,
                in_list: false,
                counts,
            })),
            results_if_empty: element.is_none().then_some(report.results),
            ..levels(with_first)
        }
    }

    /// Merges two reports on the same history. One assumes that increments return the new value,
    /// and the other that they return the old value. A level is violated only if both reports say
    /// so.
    fn merge_interpretations(self, other: IsolationReport) -> IsolationReport {
        let n_holding = |levels: &IsolationReport| {
            IsolationLevel::all().filter(|level| levels.holds(*level) == Some(true)).count()
        };
        let (better, worse) =
            if n_holding(&other) > n_holding(&self) { (other, self) } else { (self, other) };
        let results = LevelResults::merge_alternatives(&[better.results.clone(), worse.results]);
        let broken: Vec<IsolationLevel> =
            results.weakest_violated().iter().map(|(level, _)| *level).collect();
        let mut violations = Vec::new();
        for level in broken {
            let Some(violation) = better.violation_of(level) else { continue };
            let mut violation = IsolationViolation { level, ..violation.clone() };
            // The proof must refute both interpretations.
            let others = worse.violations.iter().find(|violation| level.implies(violation.level));
            violation
                .transactions
                .extend(others.iter().flat_map(|other| other.transactions.clone()));
            violation.transactions.light_sort_by_key(|witness| witness.place);
            violation.transactions.dedup_by_key(|witness| witness.place);
            violations.push(violation);
        }
        let (strongest, undecided) = (results.strongest_satisfied(), results.undecided());
        IsolationReport { results, strongest, undecided, violations, ..better }
    }

    /// Reports every violated isolation level as undecided instead. This is for a check that was
    /// cancelled early: an initial state that it had yet to try might explain the violations.
    fn downgrade_violations_to_undecided(self) -> IsolationReport {
        let results = LevelResults::merge_alternatives(&[self.results, LevelResults::default()]);
        let (strongest, undecided) = (results.strongest_satisfied(), results.undecided());
        IsolationReport { results, strongest, undecided, violations: Vec::new(), ..self }
    }

    fn from_results(
        history: &TxnHistory,
        results: LevelResults,
        violations: Vec<IsolationViolation>,
        committed: Vec<bool>,
    ) -> IsolationReport {
        IsolationReport {
            strongest: results.strongest_satisfied(),
            violations,
            undecided: results.undecided(),
            outcomes: [Outcome::Ok, Outcome::Fail, Outcome::Unknown].map(|outcome| {
                history.transactions.iter().filter(|one| one.outcome == outcome).count() as u64
            }),
            results,
            is_committed: committed,
            ..IsolationReport::empty()
        }
    }

    fn empty() -> IsolationReport {
        IsolationReport {
            strongest: Vec::new(),
            violations: Vec::new(),
            undecided: Vec::new(),
            open_keys: Vec::new(),
            open_because: Vec::new(),
            before: None,
            n_reads: 0,
            outcomes: [0; 3],
            promised: None,
            asked: None,
            results: LevelResults::default(),
            results_if_empty: None,
            reads_all_keys: false,
            is_committed: Vec::new(),
            has_ambiguous_reads: false,
            has_real_time: true,
            sql: None,
            direct_anomalies: Vec::new(),
        }
    }

    /// Records which times the file of `history` has.
    pub(crate) fn set_time_source(
        &mut self,
        history: &crate::history::History,
        has_real_time: bool,
    ) {
        let is_counted = history.moments == crate::history::time_mapping::TimeMapping::Counted;
        self.has_real_time = has_real_time;
        for violation in &mut self.violations {
            violation.has_file_times = has_real_time && !is_counted;
            let processes = violation.transactions.iter().map(|it| it.transaction.process);
            let named = processes.filter(|_| !history.process_names.is_empty());
            violation.process_names = named.map(|it| history.process_name(it).into()).collect();
        }
    }

    /// Like [`IsolationReport::holds`], but a level with real-time order is undecided if the file
    /// lacks the times that could violate it.
    pub fn is_confirmed(&self, level: IsolationLevel) -> Option<bool> {
        let is_untested = !self.has_real_time && level.order == OrderConstraint::RealTime;
        self.holds(level).filter(|holds| !(*holds && is_untested))
    }

    /// Returns the strongest levels that [are confirmed](IsolationReport::is_confirmed).
    pub(crate) fn strongest_confirmed(&self) -> Vec<IsolationLevel> {
        if self.has_real_time {
            return self.strongest.clone();
        }
        let confirm = |level: &IsolationLevel| {
            let orders = OrderConstraint::ALL.into_iter().rev();
            let mut weaker = orders.map(|order| IsolationLevel { order, ..*level });
            weaker.find(|it| level.implies(*it) && self.is_confirmed(*it) == Some(true))
        };
        let mut levels: Vec<IsolationLevel> = self.strongest.iter().filter_map(confirm).collect();
        let all = levels.clone();
        levels.retain(|it| !all.iter().any(|other| other != it && other.implies(*it)));
        levels.dedup();
        levels
    }

    /// Returns whether `level` holds, or `None` if it is undecided.
    pub fn holds(&self, level: IsolationLevel) -> Option<bool> {
        if let Some(sql) = &self.sql {
            return sql.holds(level);
        }
        let held = self.results.holds(level);
        // Repeatable read allows phantoms in a read of all rows; otherwise it equals serializable.
        let is_for_rows = self.reads_all_keys && level.isolation == Isolation::RepeatableRead;
        held.filter(|held| *held || !is_for_rows)
    }

    /// Returns the value that the store is assumed to have held before the test. Returns `None` if
    /// the result for `level` is the same without that assumption.
    pub fn assumed_initial_value(&self, level: IsolationLevel) -> Option<&AssumedInitialValue> {
        let without = self.results_if_empty.as_ref().map(|results| results.holds(level));
        self.before.as_ref().filter(|_| without != Some(self.results.holds(level)))
    }

    /// Returns the violation to show first. This is a violation of the isolation level that the
    /// store claims or, failing that, of the level that the workload tests. If neither level is
    /// known, it is the first violation.
    pub fn primary_violation(&self) -> Option<&IsolationViolation> {
        match self.promised.or(self.asked) {
            Some(level) => self.violation_of(level),
            None => self.violations.first(),
        }
    }

    /// Names the anomalies in `history` that the required level forbids, with that of the primary
    /// violation first. Most have an example, and a name may occur several times.
    pub(crate) fn anomalies(
        &self,
        history: &crate::history::History,
        options: &crate::linearizability::Options<'_>,
    ) -> Vec<(&'static str, Option<String>)> {
        let required = self.promised.or(self.asked).unwrap_or(IsolationLevel::READ_COMMITTED);
        let others = match &self.sql {
            Some(sql) => sql.anomalies(history, required, options),
            None => {
                self.violations.iter().filter(|it| required.implies(it.level)).cloned().collect()
            }
        };
        let shown = self.violation_of(required).into_iter().chain(&others);
        let shown = shown.map(|it| {
            // Indented lines are statements, of which the reasons quote those that matter.
            let transactions = it.lines().into_iter().filter(|line| !line.starts_with(' '));
            (it.anomaly, Some(Vec::from_iter(transactions.chain(it.because.clone())).join("; ")))
        });
        let is_forbidden = |isolation: Isolation| {
            let level = IsolationLevel { isolation, order: OrderConstraint::Free };
            required.implies(level) && self.holds(level) == Some(false)
        };
        let direct = self.direct_anomalies.iter().filter(|it| is_forbidden(it.0));
        shown.chain(direct.map(|it| (it.1, None))).collect()
    }

    /// Returns a violation of `level` or of a weaker level.
    pub fn violation_of(&self, level: IsolationLevel) -> Option<&IsolationViolation> {
        self.violations.iter().find(|violation| match self.sql {
            Some(_) => level.implies_with_predicates(violation.level),
            None => level.implies(violation.level),
        })
    }
}

/// Returns whether the caller has cancelled the check.
fn is_cancelled(options: &Options<'_>) -> bool {
    options.stop.is_some_and(|stop| stop())
}

/// Verifies a proof by replaying it. Returns the proof's level and whether that level holds.
///
/// # Errors
/// Fails if the proof is not valid for this history.
pub fn verify_proof(
    history: &TxnHistory,
    proof: &LevelProof,
) -> Result<(IsolationLevel, bool), InvalidLevelProof> {
    let (LevelProof::Holds { level, .. } | LevelProof::Broken { level, .. }) = proof;
    if level.parse().is_ok_and(|it: IsolationLevel| it.isolation == Isolation::StatementSnapshot) {
        return Err(InvalidLevelProof(format!("`{level}` has proofs only for SQL histories")));
    }
    let as_new = verify_one_interpretation(history, proof);
    match (history.assuming_fetch_and_add(), proof) {
        (None, _) => as_new,
        (Some(found), LevelProof::Holds { .. }) => {
            as_new.or_else(|_| verify_one_interpretation(&found, proof))
        }
        (Some(found), LevelProof::Broken { .. }) => {
            as_new.and_then(|_| verify_one_interpretation(&found, proof))
        }
    }
}

/// Verifies a proof under one interpretation of the history's increments: they all return the new
/// value, or they all return the old one.
fn verify_one_interpretation(
    history: &TxnHistory,
    proof: &LevelProof,
) -> Result<(IsolationLevel, bool), InvalidLevelProof> {
    let is_basic = history.extended_ops.is_none() && !history.writes_null();
    let facts = if is_basic { TxnFacts::from_history(history).ok() } else { None };
    let may_begin_with_values =
        !history.starts_empty && facts.as_ref().is_none_or(ambiguous::has_read_from_future);
    if facts.is_some() && !may_begin_with_values {
        return proof::verify_level_proof(history, proof);
    }
    let basic_ops = MicroOpTable::from_history(history);
    let ops = history.extended_ops.as_deref().unwrap_or(&basic_ops);
    let mut initial_states = match may_begin_with_values {
        true => ambiguous::infer_initial_states(history, ops).values,
        false => Vec::new(),
    };
    if facts.is_some() {
        // A violation that is independent of the initial values has an ordinary proof.
        let is_proved = match proof {
            LevelProof::Holds { .. } => proof::verify_level_proof(history, proof),
            LevelProof::Broken { .. } => proof::verify_level_proof(
                &ambiguous::drop_reads_of_initial_values(history, &initial_states),
                proof,
            ),
        };
        if is_proved.is_ok() {
            return is_proved;
        }
    }
    if initial_states.is_empty() {
        initial_states.push(FxHashMap::default());
    }
    let initial_states = initial_states
        .into_iter()
        .map(|first| ambiguous::add_initial_list_contents(history, ops, first));
    let mut scripts: Vec<MicroOpTable> =
        initial_states.map(|first| ops.with_initial_states(first)).collect();
    let parse_level = |name: &str| {
        name.parse::<IsolationLevel>().map_err(|error| InvalidLevelProof(error.to_string()))
    };
    match proof {
        LevelProof::Holds { level, order } => {
            let level = parse_level(level)?;
            scripts.push(ops.clone());
            let replayed = |ops| ambiguous::verify::verify_order(history, ops, level, order);
            let found = scripts.iter().map(replayed).reduce(Result::or).unwrap_or(Ok(()));
            found.map_err(InvalidLevelProof)?;
            Ok((level, true))
        }
        LevelProof::Broken { level, transactions } => {
            let level = parse_level(level)?;
            scripts.iter().try_for_each(|ops| {
                ambiguous::verify::verify_violation(history, ops, level, transactions)
                    .map_err(InvalidLevelProof)
            })?;
            Ok((level, false))
        }
    }
}

/// Returns whether each transaction writes 1 to one key or only reads, as in Jepsen's `long-fork`.
fn is_long_fork_workload(history: &TxnHistory) -> bool {
    let one = data::TxnValue::from_small_integer(1);
    let mut has = [false; 2];
    let mut fits = |txn: u32| match history.ops_of(txn) {
        [only] => {
            has[0] = true;
            matches!(only.op(), data::MicroOp::Write(value) if Some(value) == one)
        }
        steps => {
            has[1] = true;
            let writes = |packed: &data::PackedMicroOp| {
                matches!(packed.op(), data::MicroOp::Append(_) | data::MicroOp::Write(_))
            };
            !steps.iter().any(writes)
        }
    };
    (0..history.len() as u32).all(&mut fits) && has == [true; 2]
}

fn count_reads(history: &TxnHistory) -> usize {
    let txns = 0..history.len() as u32;
    let ended = txns.filter(|&txn| history.transactions[txn as usize].outcome == Outcome::Ok);
    let is_read = |packed: &&data::PackedMicroOp| {
        !matches!(packed.op(), data::MicroOp::Append(_) | data::MicroOp::Write(_))
    };
    ended.map(|txn| history.ops_of(txn).iter().filter(is_read).count()).sum()
}
