//! Reads the partitions, kills and pauses of Jepsen's and Maelstrom's nemesis.

use std::collections::{BTreeMap, BTreeSet};

use squall_checker::history::History;
use squall_nemeses::partition::NodeCuts;

use super::clock::time_of_mark;
use super::nemesis_operation::{NemesisAction, NemesisOperation, is_result_of};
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
    pub(super) cuts: NodeCuts,
    pub(super) from_ns: u64,
    /// `None` if it lasted to the end.
    pub(super) to_ns: Option<u64>,
    /// Its number in a history that Squall exported.
    id: Option<u64>,
}

#[derive(Debug, Default)]
pub(in crate::campaign::replay) struct NemesisLog {
    pub(super) faults: Vec<NemesisFault>,
    pub(super) nodes: BTreeSet<String>,
    /// Whether an operation has listed every node.
    pub(in crate::campaign::replay) knows_all_nodes: bool,
    /// The number of operations that cannot be translated, by their name and the reason.
    pub(super) untranslated: BTreeMap<(String, String), u64>,
}

impl NemesisLog {
    pub(in crate::campaign::replay) fn read(history: &History) -> NemesisLog {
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
            log.apply(&NemesisOperation { request, result, time_ns: time_of_mark(history, first) });
        }
        log.nodes.remove(ALL_NODES);
        log
    }

    /// An export keeps what each fault did, but not the fault itself.
    pub(in crate::campaign::replay) fn is_exported_by_squall(history: &History) -> bool {
        let mut stages = history.marks.iter().filter(|it| it.fault_stage().is_some());
        history.header.is_none() && stages.any(|it| it.event.f.starts_with("start-"))
    }

    /// Counts the faults, whether they can be translated or not.
    pub(in crate::campaign::replay) fn count(&self) -> u64 {
        self.faults.len() as u64 + self.untranslated.values().sum::<u64>()
    }

    pub(in crate::campaign::replay) fn times_ns(&self) -> impl Iterator<Item = u64> {
        self.faults.iter().flat_map(|it| [Some(it.from_ns), it.to_ns]).flatten()
    }

    pub(in crate::campaign::replay) fn mean_duration_ns(&self) -> Option<u64> {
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
        *self.untranslated.entry((operation.request.f.clone(), reason.into())).or_default() += 1;
    }

    fn begin(&mut self, kind: NemesisFaultKind, operation: &NemesisOperation<'_>) -> Option<()> {
        let mut fault = NemesisFault {
            kind,
            nodes: BTreeSet::new(),
            cuts: NodeCuts::new(),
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
            self.knows_all_nodes = !self.nodes.is_empty();
        } else {
            fault.nodes = self.learn_nodes(operation)?;
        }
        for active in self.faults.iter().filter(|it| it.to_ns.is_none()) {
            // Nothing can happen to a dead node.
            if active.kind == kind || active.kind == NemesisFaultKind::Kill {
                fault.nodes.retain(|node| {
                    !active.nodes.contains(node) && !active.nodes.contains(ALL_NODES)
                });
            }
        }
        if !fault.nodes.is_empty() || !fault.cuts.is_empty() {
            self.faults.push(fault);
        }
        Some(())
    }

    fn end(&mut self, kind: Option<NemesisFaultKind>, operation: &NemesisOperation<'_>) {
        let is_of_nodes = matches!(kind, Some(NemesisFaultKind::Kill | NemesisFaultKind::Pause));
        let named = if is_of_nodes { self.learn_nodes(operation) } else { None };
        let named = named.filter(|it| !it.contains(ALL_NODES));
        let mut lasting = Vec::new();
        let active = self
            .faults
            .iter_mut()
            .filter(|it| it.to_ns.is_none() && it.id == operation.exported_id());
        for fault in active.filter(|it| kind.is_none_or(|kind| kind == it.kind)) {
            if let Some(named) = named.as_ref().filter(|_| !fault.nodes.contains(ALL_NODES)) {
                lasting.push(NemesisFault { nodes: &fault.nodes - named, ..fault.clone() });
                fault.nodes = &fault.nodes & named;
            }
            fault.to_ns = Some(operation.time_ns);
        }
        self.faults.extend(lasting);
        self.faults.retain(|it| !it.nodes.is_empty() || !it.cuts.is_empty());
    }

    fn has_dead_nodes(&self) -> bool {
        self.faults.iter().any(|it| it.kind == NemesisFaultKind::Kill && it.to_ns.is_none())
    }

    fn learn_nodes(&mut self, operation: &NemesisOperation<'_>) -> Option<BTreeSet<String>> {
        let nodes = operation.nodes()?;
        self.nodes.extend(nodes.iter().cloned());
        self.knows_all_nodes |=
            name_of(&operation.request.value) == ALL_NODES && !nodes.contains(ALL_NODES);
        Some(nodes)
    }
}
