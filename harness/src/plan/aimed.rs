//! Lays out the aimed clients of a plan, which time their requests by the faults (`run/aimed.rs`).
//!
//! Each belongs to a workload of the plan. Their client indices follow those of the final readers,
//! so that no other client's index depends on them.

use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_workloads::WorkloadKind;

use super::scenario::CLIENTS_PER_WORKLOAD;
use super::{RunPlan, RunWorkload};
use crate::stores::cluster_file::OptionalOperation;

/// Maximum number of nodes that get a reader and a writer of their own.
const NODES_MAX: u32 = 9;

/// Number of clients that write at once to a node that has just been cut off or paused.
const BURST_WRITERS: u32 = 8;

/// Number of clients that read from a node just before it resumes or reconnects.
const RESUME_READERS: u32 = 3;

/// Number of clients of `rounds` that stay on each node.
pub(crate) const ROUND_CLIENTS_PER_NODE: u32 = 8;

/// Number of clients of `rounds` that write a large branch together.
pub(crate) const ROUND_CLIENTS_FOR_BRANCHES: u32 = 8;

/// A kind of request that aimed clients send in addition to their reads and writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AimedRequest {
    /// Requests to a paused or cut-off node that stay open until after the heal.
    Late,
    /// Deletes of keys that then rest. They need a `register` workload with deletes.
    Delete,
    /// Transactions on several keys. They need `list-append` or `rw-register`.
    Txn,
    /// The requests of the fault `rounds`, which every plan with that fault has.
    #[serde(skip)]
    Round,
    /// The requests of a scenario's steps.
    #[serde(skip)]
    Step,
}

/// The aimed clients that send one kind of request, spread over the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AimedClientGroup {
    pub(crate) request: AimedRequest,
    /// The index of their workload.
    pub(crate) workload: usize,
    pub(crate) clients: Range<u32>,
}

/// The client indices of each kind of aimed client of the first workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AimedClientLayout {
    /// The workload whose objects the clients use.
    pub(crate) kind: WorkloadKind,
    /// Whether the clients may send compare-and-sets.
    pub(crate) uses_cas: bool,
    pub(crate) node_writers: Range<u32>,
    pub(crate) burst_writers: Range<u32>,
    pub(crate) node_readers: Range<u32>,
    pub(crate) resume_readers: Range<u32>,
}

impl AimedClientLayout {
    pub(crate) fn all(&self) -> Range<u32> {
        self.node_writers.start..self.resume_readers.end
    }

    pub(crate) fn writers(&self) -> Range<u32> {
        self.node_writers.start..self.burst_writers.end
    }
}

impl RunPlan {
    /// Adds aimed clients if the plan can have them. They replace the pinned clients of a mix.
    pub(crate) fn add_aimed_clients(&mut self) {
        self.aimed_clients = self.why_no_aimed_clients().is_none();
        if self.why_no_aimed_requests().is_none() {
            let kinds = [AimedRequest::Delete, AimedRequest::Txn].into_iter();
            self.aimed_requests = kinds.filter(|it| self.workload_with(*it).is_some()).collect();
            if self.n_aimed_clients() > 0 {
                self.aimed_requests.push(AimedRequest::Late);
            }
        }
        if let (true, RunWorkload::Mixed(mixed)) = (self.aimed_clients, &mut self.workload) {
            mixed.remove_pinned_clients();
        }
    }

    pub(super) fn validate_aimed_clients(&self) -> Result<(), String> {
        if let Some(why) = self.why_no_aimed_requests().filter(|_| !self.aimed_requests.is_empty())
        {
            return Err(format!(
                "`aimed_requests`: this plan cannot have aimed clients, because {why}"
            ));
        }
        match (self.aimed_clients, self.schedule.iter().find(|injection| injection.quiet)) {
            (true, _) => self.why_no_aimed_clients().map_or(Ok(()), |why| {
                Err(format!("`aimed_clients`: this plan cannot have aimed clients, because {why}"))
            }),
            (false, Some(quiet)) => {
                Err(format!("injection {}: `quiet` needs `aimed_clients = true`", quiet.id))
            }
            (false, None) => Ok(()),
        }
    }

    /// Returns why this plan cannot have aimed clients, or `None` if it can.
    fn why_no_aimed_clients(&self) -> Option<&'static str> {
        let first = self.workload.component_workloads()[0];
        if !matches!(first.object_workload_kind(), Some(WorkloadKind::Register | WorkloadKind::Set))
        {
            Some("they need `register` or `set` as the first workload")
        } else {
            self.why_no_aimed_requests()
        }
    }

    fn why_no_aimed_requests(&self) -> Option<&'static str> {
        if self.workload.options().reads_percent == 100 {
            Some("the workload is read-only")
        } else if self.balancer {
            Some("clients cannot choose a node behind a load balancer")
        } else if self.system.spec().is_existing_cluster {
            Some("they need a cluster that Squall starts")
        } else {
            (!self.script.is_empty()).then_some("`script` lists all operations")
        }
    }

    /// Returns the index of the first workload that has requests of this kind.
    fn workload_with(&self, request: AimedRequest) -> Option<usize> {
        self.workload.component_workloads().into_iter().position(|part| match (request, part) {
            (AimedRequest::Delete, RunWorkload::Register(options)) => options.deletes_percent > 0,
            (AimedRequest::Txn, RunWorkload::ListAppend(_) | RunWorkload::RwRegister(_)) => true,
            (
                AimedRequest::Round,
                RunWorkload::Register(_)
                | RunWorkload::Set(_)
                | RunWorkload::ListAppend(_)
                | RunWorkload::RwRegister(_),
            ) => self.system.settings().promise_for(part.name()).is_claimed,
            _ => false,
        })
    }

    fn group_size(&self, request: AimedRequest) -> u32 {
        let n_nodes = self.system.n_nodes_for_clients();
        match request {
            AimedRequest::Round => n_nodes * ROUND_CLIENTS_PER_NODE + ROUND_CLIENTS_FOR_BRANCHES,
            AimedRequest::Step => CLIENTS_PER_WORKLOAD,
            // Two transactions on each node can contend even if only a leader serves.
            AimedRequest::Txn => 2 * n_nodes.min(NODES_MAX),
            AimedRequest::Delete | AimedRequest::Late => n_nodes.min(NODES_MAX),
        }
    }

    fn requests_with_own_clients(&self) -> impl Iterator<Item = (AimedRequest, usize)> {
        let kinds = [AimedRequest::Delete, AimedRequest::Txn].into_iter();
        let has_rounds =
            self.has_rounds() && self.system.has_client() && self.why_no_aimed_requests().is_none();
        kinds
            .filter(|it| self.aimed_requests.contains(it))
            .chain(has_rounds.then_some(AimedRequest::Round))
            .filter_map(|it| Some((it, self.workload_with(it)?)))
            .chain(self.workloads_with_steps().into_iter().map(|index| (AimedRequest::Step, index)))
    }

    /// Returns the index of the first workload of each name, if the plan has a scenario.
    fn workloads_with_steps(&self) -> Vec<usize> {
        if self.scenario.is_none() || !self.system.has_client() {
            return Vec::new();
        }
        let parts = self.workload.component_workloads();
        let is_first =
            |index: &usize| parts[..*index].iter().all(|it| it.name() != parts[*index].name());
        (0..parts.len()).filter(is_first).collect()
    }

    /// Returns the clients for deletes, transactions and rounds, which take the very last of `n_client_indices`.
    pub(crate) fn aimed_client_groups(&self, n_client_indices: u32) -> Vec<AimedClientGroup> {
        let mut end = n_client_indices;
        let group = |(request, workload)| {
            let size = self.group_size(request);
            end -= size;
            AimedClientGroup { request, workload, clients: end..end + size }
        };
        self.requests_with_own_clients().map(group).collect()
    }

    /// Returns the number of aimed clients.
    pub(crate) fn n_aimed_clients(&self) -> u32 {
        let n_nodes = self.system.n_nodes_for_clients().min(NODES_MAX);
        u32::from(self.aimed_clients) * (2 * n_nodes + BURST_WRITERS + RESUME_READERS)
            + self.requests_with_own_clients().map(|it| self.group_size(it.0)).sum::<u32>()
    }

    /// Returns the aimed clients that read and write, or `None` if the plan has none.
    pub(crate) fn aimed_client_layout(&self, n_client_indices: u32) -> Option<AimedClientLayout> {
        let first = self.workload.component_workloads()[0];
        let kind = first.object_workload_kind().filter(|_| self.aimed_clients)?;
        let mut next = n_client_indices - self.n_aimed_clients();
        let mut take = |count: u32| {
            next += count;
            next - count..next
        };
        let n_nodes = self.system.n_nodes_for_clients().min(NODES_MAX);
        let sends_cas = |part: &&RunWorkload| {
            part.declared_operations(&self.system).contains(&OptionalOperation::Cas)
        };
        Some(AimedClientLayout {
            kind,
            uses_cas: kind == WorkloadKind::Register
                && self.workload.component_workloads().iter().any(sends_cas),
            node_writers: take(n_nodes),
            burst_writers: take(BURST_WRITERS),
            node_readers: take(n_nodes),
            resume_readers: take(RESUME_READERS),
        })
    }
}
