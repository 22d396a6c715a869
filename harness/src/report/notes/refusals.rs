//! Recognizes the requests that a replica refuses by design. Squall keeps some clients on one node,
//! so that both sides of a partition get requests. That says nothing about availability.

use std::collections::HashSet;

use squall_checker::check::evidence::WorkloadTable;
use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::history::timeline::Timeline;

use crate::plan::NodeBinding;
use crate::plan::recorded::RecordedPlan;
use crate::stores::client::stays_on_its_node;

/// The refusals that a healthy cluster would have given in one run.
pub(crate) struct ExpectedRefusals<'a> {
    history: &'a History,
    workloads: WorkloadTable<'a>,
    /// The binding of the clients, or `None` if every node of this store must serve them.
    bind: Option<NodeBinding>,
    /// Each node with whether it served a write or a read.
    served: HashSet<(&'a str, bool)>,
    has_faults: bool,
}

impl<'a> ExpectedRefusals<'a> {
    pub(crate) fn new(history: &'a History, timeline: &Timeline) -> ExpectedRefusals<'a> {
        let may_refuse =
            history.header.as_ref().is_some_and(|it| it.replicas_refuse && !it.every_node_serves);
        let plan = history.header.as_ref().and_then(RecordedPlan::from_header);
        let bind = if may_refuse { plan.and_then(|plan| plan.bind) } else { None };
        let workloads = WorkloadTable::from_history(history);
        let served = history.operations.iter().filter(|it| it.outcome == Outcome::Ok);
        let served = served
            .filter_map(|it| Some((history.node(it)?, workloads.object_access(it).is_write())));
        let (served, has_faults) = (served.collect(), timeline.injected().next().is_some());
        ExpectedRefusals { history, workloads, bind, served, has_faults }
    }

    /// Returns whether `operation` is such a refusal. Its client must be one that cannot leave its
    /// node, and only other nodes may have served such requests. If faults move the leader, it is
    /// enough that the other clients follow the leader. A timeout is never a refusal.
    pub(crate) fn contains(&self, operation: &Operation) -> bool {
        let (Some(bind), Some(header)) = (self.bind, &self.history.header) else { return false };
        let n_slots = header.process_stride().unwrap_or(1);
        let client = (operation.process % n_slots) as u32;

        let is_write = self.workloads.object_access(operation).is_write();
        let is_replica = self.history.node(operation).is_some_and(|node| {
            !self.served.contains(&(node, is_write))
                && self.served.iter().any(|it| it.1 == is_write)
        });
        operation.outcome == Outcome::Fail
            && self.history.error_kind(operation) != Some("timeout")
            && (stays_on_its_node(bind, client) || header.posted.contains(&client.into()))
            && (is_replica || (self.has_faults && bind == NodeBinding::Follow))
    }
}
