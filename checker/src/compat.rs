//! Forwards the names that methods had in earlier releases to their current names.
//!
//! Code in this workspace uses the current names. Earlier names of types, modules and free
//! functions are hidden re-exports next to the items.

use std::borrow::Cow;

use crate::check::timeline::{InjectionRecord, Timeline};
use crate::check::{CheckOptions, CheckResult, ModelCheckReport, RuleFinding, ViolationClass};
use crate::formats::ChunkOptions;
use crate::formats::FieldMapping;
use crate::formats::interpret::UnwrittenValue;
use crate::history::build::HistoryBuilder;
use crate::history::event::HistoryEvent;
use crate::history::feeds::{ChangeFeeds, FeedValue};
use crate::history::logged::MatchedLogLine;
use crate::history::mark::HistoryHeader;
use crate::history::operation::{KeyId, Operation};
use crate::history::parts::ConcurrentWorkload;
use crate::history::time_mapping::TimeMapping;
use crate::history::values::{ValueId, ValueTable};
use crate::history::write::OperationLine;
use crate::history::{History, NonClientEvent};
use crate::linearizability::RegisterOpRef;
use crate::linearizability::general::{ModelProof, ModelResult, Refutation, ViolationClaim};
use crate::linearizability::verify::{OrderVerifier, RegisterProofError};
use crate::linearizability::{
    KeyResult, LinearizabilityWitness, ObjectProof, ObjectResult, RegisterProof,
};
use crate::model::{ModelCall, ModelChoice, ModelValue};
use crate::online::{OnlineRegisterChecker, UncheckableKey};
use crate::staleness::RegistersByKey;
use crate::trace::event::{
    InMemoryQuorumEvent, QuorumFunction, QuorumOperationOutcome, QuorumTraceSettings,
};
use crate::trace::raft::event::{
    AckOutcome, CommitSource, ConfigStage, RaftEventHeader, RaftEventKind, ReadBasis,
    TraceMessageKind, TraceRole,
};
use crate::trace::raft::{LeadershipPeriod, MessageId, NameId, RaftRules, TraceCheckLimitation};
use crate::trace::{NodeTraces, TraceCheckRunInfo};
use crate::transactions::data::TxnValue;
use crate::transactions::data::{TxnHistory, TxnHistoryBuilder};
use crate::transactions::online::OnlineTxnChecker;
use crate::transactions::{
    AmbiguousReadError, AssumedInitialValue, IsolationLevel, IsolationReport, IsolationViolation,
};
use crate::verdict::Verdict;

#[doc(hidden)]
impl ModelCheckReport {
    pub fn of(history: &History, config: &CheckOptions<'_>) -> ModelCheckReport {
        Self::check_history(history, config)
    }
}

#[doc(hidden)]
impl CheckResult {
    pub fn decisive(&self) -> Option<&RuleFinding> {
        self.most_severe_finding()
    }
}

#[doc(hidden)]
impl InjectionRecord {
    pub fn went_past_asked(&self) -> bool {
        self.was_applied()
    }
}

#[doc(hidden)]
impl Timeline {
    pub fn of(history: &History) -> Timeline {
        Self::from_history(history)
    }
}

#[doc(hidden)]
impl ViolationClass {
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

#[doc(hidden)]
impl RuleFinding {
    pub fn broken(rule: &str, class: ViolationClass, message: impl Into<String>) -> RuleFinding {
        Self::violation(rule, class, message)
    }
}

#[doc(hidden)]
impl HistoryBuilder {
    pub fn operation(&mut self, line: &OperationLine<'_>) {
        self.push_operation(line)
    }

    pub fn event(&mut self, event: HistoryEvent) {
        self.push_event(event)
    }
}

#[doc(hidden)]
impl ChunkOptions {
    pub fn on_threads(threads: usize) -> ChunkOptions {
        Self::with_threads(threads)
    }
}

#[doc(hidden)]
impl ChangeFeeds {
    pub fn shown(&self, value: FeedValue) -> Cow<'_, str> {
        self.display_value(value)
    }
}

#[doc(hidden)]
impl HistoryHeader {
    pub fn is_of_run(&self) -> bool {
        self.has_nodes_or_faults()
    }
}

#[doc(hidden)]
impl NonClientEvent {
    pub fn logged(&self) -> Option<MatchedLogLine> {
        self.matched_log_line()
    }

    pub fn is_operation_of_stranger(&self) -> bool {
        self.is_other_tools_operation()
    }
}

#[doc(hidden)]
impl History {
    pub fn shown_value(&self, value: ValueId) -> Cow<'_, str> {
        self.display_value(value)
    }

    pub fn shown_text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        self.display_json(text)
    }

    pub fn moment(&self, time_ns: u64, digits: usize) -> String {
        self.format_time(time_ns, digits)
    }
}

#[doc(hidden)]
impl ConcurrentWorkload {
    pub fn of(&self, history: &History) -> History {
        self.extract_history(history)
    }
}

#[doc(hidden)]
impl ValueId {
    pub fn of_integer(integer: i64) -> Option<ValueId> {
        Self::from_integer(integer)
    }
}

#[doc(hidden)]
impl ValueTable {
    pub fn pair_of(&mut self, first: ValueId, second: ValueId) -> ValueId {
        self.intern_pair(first, second)
    }
}

#[doc(hidden)]
impl ViolationClaim {
    pub fn of(
        history: &History,
        choice: ModelChoice,
        indices: &[u32],
        refutation: &Refutation,
    ) -> Option<ViolationClaim> {
        Self::from_counterexample(history, choice, indices, refutation)
    }
}

#[doc(hidden)]
impl ModelProof {
    pub fn of(history: &History, choice: ModelChoice, result: &ModelResult) -> ModelProof {
        Self::from_result(history, choice, result)
    }
}

#[doc(hidden)]
impl ObjectProof {
    pub fn of_all(
        history: &History,
        choice: ModelChoice,
        objects: &[ObjectResult],
        options: &crate::linearizability::Options<'_>,
    ) -> Vec<ObjectProof> {
        Self::from_results(history, choice, objects, options)
    }
}

#[doc(hidden)]
impl RegisterProof {
    pub fn of(
        history: &History,
        result: &KeyResult,
        options: &crate::linearizability::Options<'_>,
    ) -> RegisterProof {
        Self::from_result(history, result, options)
    }
}

#[doc(hidden)]
impl<'a> OrderVerifier<'a> {
    pub fn of(history: &'a History) -> OrderVerifier<'a> {
        Self::new(history)
    }

    pub fn order(&mut self, key: Option<KeyId>, order: &[usize]) -> Result<(), RegisterProofError> {
        self.verify_order(key, order)
    }
}

#[doc(hidden)]
impl LinearizabilityWitness {
    pub fn subject(&self) -> (&'static str, Option<&str>) {
        self.object_type_and_name()
    }

    pub fn verb(&self) -> &'static str {
        self.violation_phrase()
    }

    pub fn of(history: &History, result: &KeyResult) -> Option<LinearizabilityWitness> {
        Self::from_key_result(history, result)
    }

    pub fn of_model(
        history: &History,
        choice: ModelChoice,
        result: &ModelResult,
    ) -> Option<LinearizabilityWitness> {
        Self::from_model_result(history, choice, result)
    }
}

#[doc(hidden)]
impl ModelChoice {
    pub fn noun(self) -> &'static str {
        self.object_noun()
    }

    pub fn functions(self) -> &'static str {
        self.describe_operations()
    }

    pub fn named(name: &str) -> Option<ModelChoice> {
        Self::from_name(name)
    }

    pub fn declared(history: &History) -> Option<ModelChoice> {
        Self::from_header(history)
    }

    pub fn guessed(history: &History) -> ModelChoice {
        Self::infer(history)
    }
}

#[doc(hidden)]
impl<'a> ModelCall<'a> {
    pub fn of(history: &'a History, operation: &Operation) -> ModelCall<'a> {
        Self::from_operation(history, operation)
    }
}

#[doc(hidden)]
impl ModelValue {
    pub fn of(history: &History, value: ValueId) -> ModelValue {
        Self::from_id(history, value)
    }

    pub fn of_json(json: &str) -> ModelValue {
        Self::from_json(json)
    }

    pub fn of_text(text: &str) -> ModelValue {
        Self::from_text(text)
    }
}

#[doc(hidden)]
impl OnlineRegisterChecker {
    pub fn newly_left(&mut self) -> Vec<UncheckableKey> {
        self.take_abandoned_keys()
    }
}

#[doc(hidden)]
impl<'a> RegistersByKey<'a> {
    pub fn left_out(&self) -> u64 {
        self.n_unanalysed_operations()
    }

    pub fn of(history: &'a History) -> RegistersByKey<'a> {
        Self::new(history)
    }
}

#[doc(hidden)]
impl QuorumTraceSettings {
    pub fn counts_on(versions: &str, reaping: &str) -> bool {
        Self::has_monotonic_versions(versions, reaping)
    }
}

#[doc(hidden)]
impl QuorumFunction {
    pub fn of_word(name: &str) -> Option<QuorumFunction> {
        Self::from_name(name)
    }
}

#[doc(hidden)]
impl QuorumOperationOutcome {
    pub fn of_word(name: &str) -> Option<QuorumOperationOutcome> {
        Self::from_name(name)
    }
}

#[doc(hidden)]
impl NodeTraces {
    pub fn add_told(
        &mut self,
        node: &str,
        events: impl IntoIterator<Item = (RaftEventHeader, Option<InMemoryQuorumEvent>)>,
    ) {
        self.add_events(node, events)
    }

    pub fn has(&self, node: &str) -> bool {
        self.has_trace(node)
    }

    pub fn of_raft(rules: RaftRules) -> NodeTraces {
        Self::from_raft_rules(rules)
    }
}

#[doc(hidden)]
impl MessageId<'_> {
    pub fn read(text: &str) -> Option<MessageId<'_>> {
        Self::parse(text)
    }
}

#[doc(hidden)]
impl TraceRole {
    pub fn of_word(text: &str) -> Option<TraceRole> {
        Self::from_name(text)
    }
}

#[doc(hidden)]
impl CommitSource {
    pub fn of_word(text: &str) -> CommitSource {
        Self::from_name(text)
    }
}

#[doc(hidden)]
impl ConfigStage {
    pub fn of_word(text: &str) -> ConfigStage {
        Self::from_name(text)
    }
}

#[doc(hidden)]
impl AckOutcome {
    pub fn of_word(text: &str) -> Option<AckOutcome> {
        Self::from_name(text)
    }
}

#[doc(hidden)]
impl ReadBasis {
    pub fn of_word(text: &str) -> ReadBasis {
        Self::from_name(text)
    }
}

#[doc(hidden)]
impl TraceMessageKind {
    pub fn of_word(text: &str) -> TraceMessageKind {
        Self::from_name(text)
    }
}

#[doc(hidden)]
impl RaftRules {
    pub fn n_waiting(&self) -> usize {
        self.n_buffered_events()
    }

    pub fn elections_ns(&self) -> impl Iterator<Item = u64> {
        self.election_times_ns()
    }

    pub fn election_ms(&self) -> Option<u64> {
        self.max_election_timeout_ms()
    }

    pub fn name(&mut self, text: &str) -> NameId {
        self.intern_name(text)
    }

    pub fn tell(&mut self, node: &str, header: &RaftEventHeader, kind: RaftEventKind) {
        self.feed_event(node, header, kind)
    }

    pub fn fail(&mut self, node: &str, error: std::io::Error) {
        self.record_io_error(node, error)
    }

    pub fn settle(&mut self, drained_from_ns: u64) {
        self.check_until(drained_from_ns)
    }

    pub fn has(&self, node: &str) -> bool {
        self.has_trace(node)
    }

    pub fn reigns(&self) -> impl Iterator<Item = (&str, LeadershipPeriod)> {
        self.leader_tenures()
    }

    pub fn doubts(&self, conditions: &TraceCheckRunInfo) -> Vec<TraceCheckLimitation> {
        self.caveats(conditions)
    }
}

#[doc(hidden)]
impl TxnHistory {
    pub fn with_additions_as(self, results: bool) -> TxnHistory {
        self.interpret_increment_results(results)
    }
}

#[doc(hidden)]
impl TxnHistoryBuilder {
    pub fn begins_empty(&mut self) {
        self.assume_empty_start()
    }
}

#[doc(hidden)]
impl IsolationReport {
    pub fn of(
        history: &TxnHistory,
        options: &crate::transactions::Options<'_>,
    ) -> Result<IsolationReport, AmbiguousReadError> {
        Self::check(history, options)
    }

    pub fn before_matters(&self, level: IsolationLevel) -> Option<&AssumedInitialValue> {
        self.assumed_initial_value(level)
    }

    pub fn decisive(&self) -> Option<&IsolationViolation> {
        self.primary_violation()
    }
}

#[doc(hidden)]
impl OnlineTxnChecker {
    pub fn take(&mut self, line: &[u8]) -> Option<Option<IsolationViolation>> {
        self.push_line(line)
    }

    pub fn judge(&self) -> Option<IsolationViolation> {
        self.check()
    }
}

#[doc(hidden)]
impl Verdict {
    pub fn word(self) -> &'static str {
        self.label()
    }
}

#[doc(hidden)]
impl UnwrittenValue {
    pub fn of(history: &History) -> Vec<UnwrittenValue> {
        Self::find_all(history)
    }
}

#[doc(hidden)]
impl FieldMapping {
    pub fn and(self, other: FieldMapping) -> FieldMapping {
        self.merge(other)
    }
}

#[doc(hidden)]
impl TimeMapping {
    pub fn only_break_ties(&self) -> bool {
        self.line_order_only_breaks_ties()
    }
}

#[doc(hidden)]
impl ObjectResult {
    pub fn operations(&self) -> usize {
        self.n_operations()
    }

    pub fn certain_ns(&self) -> Option<u64> {
        self.violation_time_ns()
    }
}

#[doc(hidden)]
impl TxnValue {
    pub fn small(number: u64) -> Option<TxnValue> {
        Self::from_small_integer(number)
    }
}

#[doc(hidden)]
impl RegisterOpRef {
    pub fn operation(self) -> Option<usize> {
        self.operation_index()
    }
}
