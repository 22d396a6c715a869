//! Reads the partitions, kills and pauses of Jepsen's and Maelstrom's nemesis.

use std::collections::{BTreeMap, BTreeSet};

use squall_checker::history::History;
use squall_nemeses::partition::NodeCuts;

use super::clock::time_of_mark;
use super::nemesis_operation::{NemesisAction, NemesisOperation, is_result_of};
use super::operation_name::OperationName;
use super::requests::name_of;

/// Stands for every node.
pub(super) const ALL_NODES: &str = "all";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(super) enum NemesisFaultKind {
    Partition,
    Kill,
    Pause,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NemesisFault {
    pub(super) kind: NemesisFaultKind,
    pub(super) nodes: BTreeSet<String>,
    /// The exceptions, if `nodes` stands for all.
    pub(super) spared: BTreeSet<String>,
    pub(super) cuts: NodeCuts,
    /// The name of the operation that began it.
    pub(super) name: String,
    pub(super) has_unknown_part: bool,
    role: Option<String>,
    pub(super) from_ns: u64,
    /// `None` if it lasted to the end.
    pub(super) to_ns: Option<u64>,
    /// Its number in a history that Squall exported.
    id: Option<u64>,
}

#[derive(Debug, Default)]
pub(in crate::jobs::replay) struct NemesisLog {
    pub(super) faults: Vec<NemesisFault>,
    pub(super) nodes: BTreeSet<String>,
    /// Whether an operation has listed every node.
    pub(in crate::jobs::replay) knows_all_nodes: bool,
    /// The number of operations that cannot be translated, by their name and the reason.
    pub(super) untranslated: BTreeMap<(String, String), u64>,
    /// The operations that ended a fault.
    pub(super) endings: BTreeSet<FaultEnding>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FaultEnding {
    pub(super) name: String,
    pub(super) kind: NemesisFaultKind,
    pub(super) has_unknown_part: bool,
}

impl NemesisFault {
    fn hits(&self, node: &str) -> bool {
        self.nodes.contains(node) || self.nodes.contains(ALL_NODES) && !self.spared.contains(node)
    }

    /// Ends the fault on the `named` nodes, or else on all. Returns the part that lasts.
    fn end_on(&mut self, named: Option<&BTreeSet<String>>, time_ns: u64) -> Option<NemesisFault> {
        let mut lasting = None;
        if let Some(named) = named.filter(|it| !it.contains(ALL_NODES)) {
            let nodes = &self.nodes - named;
            let spared = &self.spared | named;
            lasting = Some(NemesisFault { nodes, spared, ..self.clone() });
            self.nodes = named.iter().filter(|node| self.hits(node)).cloned().collect();
        }
        self.to_ns = Some(time_ns);
        lasting
    }

    fn has_targets(&self) -> bool {
        !self.nodes.is_empty() || !self.cuts.is_empty()
    }
}

impl NemesisLog {
    pub(in crate::jobs::replay) fn read(history: &History) -> NemesisLog {
        let is_export = NemesisLog::is_exported_by_squall(history);
        let entries = history
            .marks
            .iter()
            .filter(|it| it.is_of_nemesis() && (is_export || it.fault_stage().is_none()));
        let mut entries = entries.peekable();
        let mut log = NemesisLog::default();
        while let Some(first) = entries.next() {
            let request = &first.event;
            let result = entries
                .next_if(|next| is_result_of(request, &next.event))
                .map_or(request, |it| &it.event);
            let name = OperationName::parse(&request.f);
            log.apply(&NemesisOperation {
                request,
                result,
                name,
                time_ns: time_of_mark(history, first),
            });
        }
        log.nodes.remove(ALL_NODES);
        log
    }

    /// An export keeps what each fault did, but not the fault itself.
    pub(in crate::jobs::replay) fn is_exported_by_squall(history: &History) -> bool {
        let mut stages = history.marks.iter().filter(|it| it.fault_stage().is_some());
        history.header.is_none() && stages.any(|it| it.event.f.starts_with("start-"))
    }

    /// Counts the faults, whether they can be translated or not.
    pub(in crate::jobs::replay) fn count(&self) -> u64 {
        self.faults.len() as u64 + self.untranslated.values().sum::<u64>()
    }

    pub(in crate::jobs::replay) fn times_ns(&self) -> impl Iterator<Item = u64> {
        self.faults.iter().flat_map(|it| [Some(it.from_ns), it.to_ns]).flatten()
    }

    pub(in crate::jobs::replay) fn mean_duration_ns(&self) -> Option<u64> {
        let durations =
            Vec::from_iter(self.faults.iter().filter_map(|it| it.to_ns?.checked_sub(it.from_ns)));
        durations.iter().copied().fold(0, u64::saturating_add).checked_div(durations.len() as u64)
    }

    fn apply(&mut self, operation: &NemesisOperation<'_>) {
        let reason = match operation.action() {
            NemesisAction::Begin(kind) => match self.begin(kind, operation) {
                Some(()) => return,
                None => "as the history does not name the nodes",
            },
            // With all nodes up, this may begin another fault, or be a quick restart.
            NemesisAction::End(NemesisFaultKind::Kill)
                if !self.has_dead_nodes() && !operation.is_plain_start() =>
            {
                "as only partitions, kills and pauses are translated"
            }
            NemesisAction::End(kind) => return self.end(Some(kind), operation),
            NemesisAction::EndAll => return self.end(None, operation),
            NemesisAction::Nothing => return,
            NemesisAction::Unknown => "as only partitions, kills and pauses are translated",
        };
        *self
            .untranslated
            .entry((OperationName::display(&operation.request.f), reason.into()))
            .or_default() += 1;
    }

    fn begin(&mut self, kind: NemesisFaultKind, operation: &NemesisOperation<'_>) -> Option<()> {
        let mut fault = NemesisFault {
            kind,
            nodes: BTreeSet::new(),
            spared: BTreeSet::new(),
            cuts: NodeCuts::new(),
            name: OperationName::display(&operation.request.f),
            has_unknown_part: operation.has_unknown_part(kind),
            role: operation.name.role.clone(),
            from_ns: operation.time_ns,
            to_ns: None,
            id: operation.exported_id(),
        };
        if kind == NemesisFaultKind::Partition {
            for (receiver, senders) in operation.grudge()? {
                self.nodes.extend(senders.iter().chain([&receiver]).cloned());
                let others = senders.into_iter().filter(|sender| *sender != receiver);
                fault.cuts.extend(others.map(|sender| (sender, receiver.clone())));
            }
            self.knows_all_nodes = !self.nodes.is_empty() && fault.role.is_none();
        } else {
            fault.nodes = self.learn_nodes(operation)?;
        }
        for active in self.faults.iter().filter(|it| it.to_ns.is_none()) {
            // Nothing can happen to a dead node.
            if active.kind == kind || active.kind == NemesisFaultKind::Kill {
                fault.nodes.retain(|node| !active.hits(node));
            }
        }
        if kind == NemesisFaultKind::Kill {
            let is_pause = |it: &NemesisFault| it.kind == NemesisFaultKind::Pause;
            self.end_active(is_pause, Some(&fault.nodes), operation.time_ns);
        }
        if fault.has_targets() {
            self.faults.push(fault);
        }
        Some(())
    }

    fn end(&mut self, kind: Option<NemesisFaultKind>, operation: &NemesisOperation<'_>) {
        let is_of_nodes = matches!(kind, Some(NemesisFaultKind::Kill | NemesisFaultKind::Pause));
        let named = if is_of_nodes { self.learn_nodes(operation) } else { None };
        let is_meant = |it: &NemesisFault| {
            let is_other_role = matches!((&it.role, &operation.name.role), (Some(one), Some(other)) if one != other);
            it.id == operation.exported_id()
                && kind.is_none_or(|kind| kind == it.kind)
                && !is_other_role
        };
        for kind in self.end_active(is_meant, named.as_ref(), operation.time_ns) {
            let name = OperationName::display(&operation.request.f);
            self.endings.insert(FaultEnding {
                name,
                kind,
                has_unknown_part: operation.has_unknown_part(kind),
            });
        }
    }

    /// Ends the active faults that are meant, on the `named` nodes or else on all. Returns their kinds.
    fn end_active(
        &mut self,
        is_meant: impl Fn(&NemesisFault) -> bool,
        named: Option<&BTreeSet<String>>,
        time_ns: u64,
    ) -> Vec<NemesisFaultKind> {
        let mut lasting = Vec::new();
        let mut kinds = Vec::new();
        for fault in self.faults.iter_mut().filter(|it| it.to_ns.is_none() && is_meant(it)) {
            lasting.extend(fault.end_on(named, time_ns));
            if fault.has_targets() {
                kinds.push(fault.kind);
            }
        }
        self.faults.extend(lasting);
        self.faults.retain(NemesisFault::has_targets);
        kinds
    }

    fn has_dead_nodes(&self) -> bool {
        self.faults.iter().any(|it| it.kind == NemesisFaultKind::Kill && it.to_ns.is_none())
    }

    fn learn_nodes(&mut self, operation: &NemesisOperation<'_>) -> Option<BTreeSet<String>> {
        let nodes = operation.nodes()?;
        self.nodes.extend(nodes.iter().cloned());
        self.knows_all_nodes |= name_of(&operation.request.value) == ALL_NODES
            && !nodes.contains(ALL_NODES)
            && operation.name.role.is_none();
        Some(nodes)
    }
}
