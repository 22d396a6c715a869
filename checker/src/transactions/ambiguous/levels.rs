//! Checks all isolation levels of a history with ambiguous reads or extended operations, trying the
//! graph search, the serial search and brute force in turn.

use std::cell::Cell;

use super::brute_force;
use super::decide::{LevelDecider, LevelDecision};
use super::extended::{MicroOpFormatter, MicroOpTable, UnsupportedOp, unquote};
use super::kinds::{deletes_prefilled_list, has_prefilled_list};
use super::minimize::minimize_witness;
use super::non_repeatable::NonRepeatableRead;
use super::serial::{self, SerialSearchResult};
use super::subhistory::{format_history_with_ops, restrict_to_transactions};
use super::verify;
use crate::sorting::LightSort as _;
use crate::transactions::Options;
use crate::transactions::budget::StepBudget;
use crate::transactions::check_level::{LevelResult, ViolationCause};
use crate::transactions::data::{Outcome, TxnHistory, TxnKey};
use crate::transactions::explain::{IsolationViolation, WitnessTransaction};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::levels::LevelResults;

/// Search steps allowed for one isolation level, in addition to `STEPS_PER_TXN` for each
/// transaction. Most histories need only a tenth of this limit, and a search that reaches it would
/// rarely finish with a higher one.
const LEVEL_STEPS: u64 = 10_000_000;
const STEPS_PER_TXN: u64 = 1_000;

/// Maximum number of times that the search budget is halved. It is halved whenever an isolation
/// level stays undecided, because the next levels then rarely finish either.
const BUDGET_HALVINGS_MAX: u32 = 3;

/// Step budget of the fallback search for a serial order. One step tries to append one transaction
/// to the order.
const SERIAL_SEARCH_STEPS: u64 = 1_000_000;

/// Maximum number of search steps for checking one sub-history while a witness is minimised.
const SUBHISTORY_STEPS: u64 = 500_000;
const SUBHISTORY_STEPS_TOTAL: u64 = 40_000_000;

/// Step budget of the brute-force search over all orders.
const BRUTE_FORCE_STEPS: u64 = 200_000;

/// Message that explains why isolation levels could not be decided, for a history in which a list
/// contains an element that no transaction appended.
const INITIAL_ELEMENTS_REASON: &str = "a list contained an element that no transaction appended, which may have been there before \
     the history began; if lists started empty, pass `--init nil`";

/// The results for all levels of a history with ambiguous reads.
pub(in crate::transactions) struct AmbiguousHistoryReport {
    pub(in crate::transactions) results: LevelResults,
    /// One violation for each violated isolation level, leaving out the levels for which a weaker
    /// one is violated too.
    pub(in crate::transactions) violations: Vec<IsolationViolation>,
    /// Why levels are undecided, one sentence per reason.
    pub(in crate::transactions) undecided_reasons: Vec<String>,
    /// The keys whose ambiguous reads or unsupported operations kept isolation levels from being
    /// decided.
    pub(in crate::transactions) keys: Vec<TxnKey>,
}

/// Checks all levels, which share the step budget in `options`.
pub(in crate::transactions) fn check_levels(
    history: &TxnHistory,
    ops: &MicroOpTable,
    options: &Options<'_>,
) -> AmbiguousHistoryReport {
    check_levels_with_brute_force_limit(history, ops, options, brute_force::TRANSACTIONS_MAX)
}

/// Checks all isolation levels, using brute force for histories of up to `brute_force_txns_max`
/// transactions.
pub(super) fn check_levels_with_brute_force_limit(
    history: &TxnHistory,
    ops: &MicroOpTable,
    options: &Options<'_>,
    brute_force_txns_max: usize,
) -> AmbiguousHistoryReport {
    let interpretations =
        ops.interpret_increment_responses(true).zip(ops.interpret_increment_responses(false));
    let checker = |ops| {
        AmbiguousHistoryChecker::new(
            history,
            ops,
            StepBudget::new(options.steps, options.stop),
            brute_force_txns_max,
        )
    };
    let (results, violations) = match &interpretations {
        None => checker(ops).check_all_levels(),
        Some((as_results, as_steps)) => {
            let (strict, _) = checker(as_results).check_all_levels();
            let (tolerant, violations) = checker(as_steps).check_all_levels();
            // Treating responses as counter values is stricter. A level that holds that way holds
            // either way, and a level that is violated without them is violated either way.
            let is = |predicate: fn(&LevelResult) -> bool| {
                move |(_, result): &(IsolationLevel, LevelResult)| predicate(result)
            };
            let holds = is(|result| matches!(result, LevelResult::Holds(_)));
            let broken = is(|result| matches!(result, LevelResult::Violated(_)));
            let levels: Vec<IsolationLevel> =
                tolerant.checked.iter().map(|(level, _)| *level).collect();
            let checked = (strict.checked.into_iter().filter(holds))
                .chain(tolerant.checked.into_iter().filter(broken))
                .chain(levels.into_iter().map(|level| (level, LevelResult::Unknown)))
                .collect();
            (LevelResults { checked }, violations)
        }
    };
    // A delete hides a list's initial contents, so no order can prove that it started empty.
    let (results, violations) = match deletes_prefilled_list(history, ops) {
        true => (LevelResults::merge_alternatives(&[results, LevelResults::default()]), Vec::new()),
        false => (results, violations),
    };
    let (mut undecided_reasons, mut keys) = (Vec::new(), Vec::new());
    if !results.undecided().is_empty() {
        (undecided_reasons, keys) =
            (explain_undecided_levels(history, ops), ops.keys_with_uncertain_writers());
    }
    AmbiguousHistoryReport { results, violations, undecided_reasons, keys }
}

struct AmbiguousHistoryChecker<'j> {
    history: &'j TxnHistory,
    ops: &'j MicroOpTable,
    budget: StepBudget<'j>,
    brute_force_max: usize,
    decider: LevelDecider<'j>,
    /// The transactions most likely to be part of a violation. Set when the search for an isolation
    /// level gives up, so that a smaller search around them can follow.
    suspects: Vec<u32>,
    n_undecided: u32,
    violations: Vec<IsolationViolation>,
    /// Number of search steps left for checking sub-histories while witnesses are minimised.
    subhistory_steps: Cell<u64>,
}

impl<'j> AmbiguousHistoryChecker<'j> {
    /// Creates a checker. It tries all transaction orders if the history has at most
    /// `brute_force_max` transactions.
    fn new(
        history: &'j TxnHistory,
        ops: &'j MicroOpTable,
        budget: StepBudget<'j>,
        brute_force_max: usize,
    ) -> AmbiguousHistoryChecker<'j> {
        let decider = LevelDecider {
            history,
            ops,
            explains_violations: true,
            likely_order: Vec::new(),
            suspects: Vec::new(),
            cache: Vec::new(),
        };
        AmbiguousHistoryChecker {
            history,
            ops,
            budget,
            brute_force_max,
            decider,
            suspects: Vec::new(),
            n_undecided: 0,
            violations: Vec::new(),
            subhistory_steps: Cell::new(SUBHISTORY_STEPS_TOTAL),
        }
    }

    fn check_all_levels(mut self) -> (LevelResults, Vec<IsolationViolation>) {
        let results =
            LevelResults::bisect_levels(Isolation::Causal, |level| self.check_level(level));
        let weakest: Vec<IsolationLevel> =
            results.weakest_violated().into_iter().map(|(level, _)| level).collect();
        self.violations.retain(|violation| weakest.contains(&violation.level));
        (results, self.violations)
    }

    fn check_level(&mut self, level: IsolationLevel) -> LevelResult {
        if self.budget.is_exhausted() {
            return LevelResult::Unknown;
        }
        match self.decide_level(level) {
            // Trust an order only if it can be replayed.
            LevelDecision::Holds(order)
                if level.isolation >= Isolation::Prefix
                    && verify::verify_order(self.history, self.ops, level, &order).is_err() =>
            {
                LevelResult::Unknown
            }
            LevelDecision::Holds(order) => LevelResult::Holds(order),
            LevelDecision::Violated(txns, violation) => {
                self.report_violation(level, txns, violation)
            }
            LevelDecision::Unknown => {
                let result = self.find_violation_in_subhistories(level);
                self.n_undecided += u32::from(matches!(result, LevelResult::Unknown));
                result
            }
        }
    }

    /// Tries each checking method in turn until one decides `level`. Some can only find violations.
    fn decide_level(&mut self, level: IsolationLevel) -> LevelDecision {
        if let Some((txn, violation)) =
            NonRepeatableRead::first_violation(self.history, self.ops, level)
        {
            return LevelDecision::Violated(vec![txn], Some(violation));
        }
        let is_known =
            self.ops.unsupported.is_empty() && !has_prefilled_list(self.history, self.ops);
        // Without real-time order, a read may have observed nearly any write, and more steps rarely
        // help.
        let share = if level.order == OrderConstraint::RealTime { 1 } else { 4 };
        // Once one level is undecided, the next ones rarely finish either.
        let share = share << self.n_undecided.min(BUDGET_HALVINGS_MAX);
        let steps = (LEVEL_STEPS + STEPS_PER_TXN * self.history.len() as u64) / share;
        let mut budget = self.budget.new_capped_at(steps);
        let given = budget.remaining;
        let decision = self.decider.check_level(level, &mut budget);
        self.budget.remaining -= given - budget.remaining;
        self.suspects = std::mem::take(&mut self.decider.suspects);
        if !matches!(decision, LevelDecision::Unknown) || !is_known {
            return decision;
        }
        if level.isolation == Isolation::Serializable {
            let found = self.search_serial_order(
                level,
                SERIAL_SEARCH_STEPS >> self.n_undecided.min(BUDGET_HALVINGS_MAX),
            );
            match found.is_possible {
                Some(true) => return LevelDecision::Holds(found.order),
                Some(false) => {
                    return LevelDecision::Violated(
                        self.transactions_showing_violation(level),
                        None,
                    );
                }
                None => {
                    self.decider.likely_order =
                        append_missing_transactions(self.history, found.order)
                }
            }
        }
        if self.history.len() <= self.brute_force_max {
            let budget = &mut self.budget.new_capped_at(BRUTE_FORCE_STEPS);
            match brute_force::find_commit_order(self.history, self.ops, level, budget) {
                Some(Some(order)) => {
                    return LevelDecision::Holds(txn_order_to_vertex_order(level, order));
                }
                Some(None) => {
                    return LevelDecision::Violated(
                        self.transactions_showing_violation(level),
                        None,
                    );
                }
                None => {}
            }
        }
        LevelDecision::Unknown
    }

    fn search_serial_order(&mut self, level: IsolationLevel, steps_max: u64) -> SerialSearchResult {
        let mut budget = self.budget.new_capped_at(steps_max);
        let given = budget.remaining;
        let found = serial::search_serial(self.history, self.ops, level.order, &mut budget);
        self.budget.remaining -= given - budget.remaining;
        found
    }

    /// Records a violation of `level` with the smallest witness that can be found.
    fn report_violation(
        &mut self,
        level: IsolationLevel,
        suspects: Vec<u32>,
        violation: Option<IsolationViolation>,
    ) -> LevelResult {
        let (txn_history, ops) = (self.history, self.ops);
        let part = violation
            .as_ref()
            .and_then(|_| restrict_to_transactions(txn_history, ops, level, &suspects));
        let is_proved = part
            .as_ref()
            .is_some_and(|(txn_history, ops)| self.is_subhistory_violated(level, txn_history, ops));
        if is_proved
            && let Some((txn_history, ops)) = &part
            && let Some(mut violation) = violation
        {
            if violation.history.is_empty() {
                violation.history = format_history_with_ops(txn_history, ops);
            }
            return self.record_violation(violation);
        }
        let result = self.find_minimal_violation(level, &suspects, true);
        if matches!(result, LevelResult::Violated(_)) || suspects.is_empty() {
            return result;
        }
        // The whole history violates the level, but no sub-history was small enough to confirm it.
        let part = restrict_to_transactions(txn_history, ops, level, &suspects);
        let history = part
            .map(|(txn_history, ops)| format_history_with_ops(&txn_history, &ops))
            .unwrap_or_default();
        let no_order = || IsolationViolation {
            history,
            ..self.build_no_valid_order_violation(level, suspects)
        };
        let violation = violation.unwrap_or_else(no_order);
        self.record_violation(violation)
    }

    /// Looks for a violation of `level` in a small sub-history around each transaction that is
    /// suspected of causing one. That can succeed when the whole history is too large to search.
    fn find_violation_in_subhistories(&mut self, level: IsolationLevel) -> LevelResult {
        for suspect in std::mem::take(&mut self.suspects) {
            let result = self.find_minimal_violation(level, &[suspect], false);
            if matches!(result, LevelResult::Violated(_)) {
                return result;
            }
        }
        LevelResult::Unknown
    }

    fn is_subhistory_violated(
        &self,
        level: IsolationLevel,
        history: &TxnHistory,
        ops: &MicroOpTable,
    ) -> bool {
        let steps = self.subhistory_steps.get().min(SUBHISTORY_STEPS);
        let mut checker = AmbiguousHistoryChecker::new(
            history,
            ops,
            StepBudget::new(steps, self.budget.stop),
            self.brute_force_max,
        );
        checker.decider.explains_violations = false;
        let decision = checker.decide_level(level);
        let spent = steps - checker.budget.remaining + history.len() as u64;
        self.subhistory_steps.set(self.subhistory_steps.get().saturating_sub(spent));
        matches!(decision, LevelDecision::Violated(..))
    }

    /// Looks for a minimal set of transactions that violates `level`, and records the violation.
    /// The search starts from the transactions in `suspects`. With `fall_back_to_whole_history`, it
    /// also tries all transactions.
    fn find_minimal_violation(
        &mut self,
        level: IsolationLevel,
        suspects: &[u32],
        fall_back_to_whole_history: bool,
    ) -> LevelResult {
        let (history, ops, stop) = (self.history, self.ops, self.budget.stop);
        let is_violated = |history: &TxnHistory, ops: &MicroOpTable| {
            self.is_subhistory_violated(level, history, ops)
        };
        let found = minimize_witness(
            history,
            ops,
            level,
            suspects,
            fall_back_to_whole_history,
            is_violated,
            stop,
        );
        let Some(minimal) = found else { return LevelResult::Unknown };
        let mut checker = AmbiguousHistoryChecker::new(
            &minimal.history,
            &minimal.ops,
            StepBudget::new(SUBHISTORY_STEPS, stop),
            0,
        );
        let violation = match checker.decide_level(level) {
            LevelDecision::Violated(txns, Some(mut explained))
                if txns.len() == minimal.txns.len() =>
            {
                for entry in &mut explained.transactions {
                    entry.place = minimal.txns[entry.place as usize];
                }
                explained
            }
            _ => IsolationViolation {
                history: format_history_with_ops(&minimal.history, &minimal.ops),
                ..self.build_no_valid_order_violation(level, minimal.txns)
            },
        };
        self.record_violation(violation)
    }

    fn record_violation(&mut self, mut violation: IsolationViolation) -> LevelResult {
        let formatter = MicroOpFormatter { history: self.history, ops: self.ops };
        for entry in &mut violation.transactions {
            entry.text = formatter.format_transaction(entry.place);
            entry.transaction = self.history.transactions[entry.place as usize];
        }
        self.violations.push(violation);
        LevelResult::Violated(ViolationCause::Anomaly)
    }

    /// Returns the transactions to report for a violation of `level`. Normally these are all that
    /// did not fail. For strict serializability, they are only those in the shortest prefix of the
    /// history that has no valid order.
    fn transactions_showing_violation(&self, level: IsolationLevel) -> Vec<u32> {
        let txns = 0..self.history.len() as u32;
        let is_included =
            |txn: &u32| self.history.transactions[*txn as usize].outcome != Outcome::Fail;
        if !self.decider.explains_violations
            || level.order != OrderConstraint::RealTime
            || level.isolation != Isolation::Serializable
        {
            return txns.filter(is_included).collect();
        }
        let mut ends: Vec<u64> =
            self.history.transactions.iter().map(|transaction| transaction.returned_ns).collect();
        ends.sort_unstable();
        let is_possible = |end_ns: &u64| {
            let (txns, ops) = truncate_history_at(self.history, self.ops, *end_ns);
            let budget = &mut self.budget.new_capped_at(SERIAL_SEARCH_STEPS);
            serial::search_serial(&txns, &ops, level.order, budget).is_possible != Some(false)
        };
        let end_ns = ends.get(ends.partition_point(is_possible)).copied().unwrap_or(u64::MAX);
        txns.filter(is_included)
            .filter(|&txn| self.history.transactions[txn as usize].invoked_ns <= end_ns)
            .collect()
    }

    fn build_no_valid_order_violation(
        &self,
        level: IsolationLevel,
        txns: Vec<u32>,
    ) -> IsolationViolation {
        let entry = |txn: u32| WitnessTransaction {
            place: txn,
            text: String::new(),
            transaction: self.history.transactions[txn as usize],
        };
        let text = match txns.len() {
            1 => "T1 read a value that no order of the writes can produce".to_owned(),
            many => format!(
                "no order of these {many} transactions satisfies the isolation level, regardless \
                 of which write each read observed"
            ),
        };
        IsolationViolation {
            has_file_times: true,
            process_names: Vec::new(),
            level,
            anomaly: "no possible order",
            transactions: txns.into_iter().map(entry).collect(),
            because: vec![text],
            arrows: Vec::new(),
            others: 0,
            history: String::new(),
        }
    }
}

/// Appends to `order` the committed transactions that it lacks, sorted by completion time.
fn append_missing_transactions(history: &TxnHistory, mut order: Vec<u32>) -> Vec<u32> {
    let mut is_included = vec![false; history.len()];
    order.iter().for_each(|&txn| is_included[txn as usize] = true);
    let mut rest: Vec<u32> = (0..history.len() as u32)
        .filter(|&txn| {
            !is_included[txn as usize] && history.transactions[txn as usize].outcome == Outcome::Ok
        })
        .collect();
    rest.light_sort_by_key(|&txn| history.transactions[txn as usize].returned_ns);
    order.append(&mut rest);
    order
}

/// Converts an order of transactions into an order of dependency graph vertices. Under snapshot
/// isolation and prefix consistency, each transaction has two vertices: its start and its commit.
fn txn_order_to_vertex_order(level: IsolationLevel, txn_order: Vec<u32>) -> Vec<u32> {
    match level.isolation {
        Isolation::Prefix | Isolation::SnapshotIsolation => {
            txn_order.into_iter().flat_map(|txn| [2 * txn, 2 * txn + 1]).collect()
        }
        _ => txn_order,
    }
}

/// Returns the history as it was known at time `end_ns`.
fn truncate_history_at(
    history: &TxnHistory,
    ops: &MicroOpTable,
    end_ns: u64,
) -> (TxnHistory, MicroOpTable) {
    let (mut history, mut ops) = (history.clone(), ops.clone());
    for (transaction, steps) in history.transactions.iter_mut().zip(&mut ops.transactions) {
        if transaction.outcome == Outcome::Ok && transaction.returned_ns > end_ns {
            (transaction.outcome, transaction.returned_ns) = (Outcome::Unknown, u64::MAX);
            steps.retain(|(_, op)| op.is_update());
            steps.iter_mut().for_each(|(_, op)| op.clear_increment_result());
        }
        if transaction.invoked_ns > end_ns {
            transaction.outcome = Outcome::Fail;
        }
    }
    (history, ops)
}

/// Explains why levels are undecided and what would decide them.
fn explain_undecided_levels(history: &TxnHistory, ops: &MicroOpTable) -> Vec<String> {
    let mut reasons: Vec<String> = Vec::new();
    for step in ops.unsupported.iter().take(3) {
        let what = match step.key {
            _ if step.is_read_only => "its result is not checked".to_owned(),
            Some(key) => format!("key `{}` is not checked", unquote(history.key_name(key))),
            None => "Squall must assume that it could have changed any key".to_owned(),
        };
        let UnsupportedOp { name, line, reason: why, .. } = step;
        reasons.push(format!("the step `{name}` on line {line} {why}, so {what}"));
    }
    if let Some((line, number)) = ops.first_unclear_increment_response(history) {
        reasons.push(format!(
            "the increment on line {line} returned {number}, which is ambiguous: use `--model \
             counter` if increments return the counter's new value, or `--model plain-counter` if \
             they return anything else, such as the amount added"
        ));
    }
    if has_prefilled_list(history, ops) {
        reasons.push(INITIAL_ELEMENTS_REASON.to_owned());
    }
    if reasons.is_empty() {
        reasons.push(
            "some values that were read may have been written by more than one transaction; write \
             each value only once to each key"
                .to_owned(),
        );
    }
    reasons
}
