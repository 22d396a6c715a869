//! Generates the requests of a mixed workload's clients, and its final reads.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use squall_workloads::{ClientOutcome, RequestGenerator, RequestStep, TransactionWorkloadKind};

use super::quiet_period::{QuietPeriodWriteFilter, QuietPeriods};
use super::{MixedPart, MixedWorkload};
use crate::plan::{RunPlan, WorkloadInstance};
use crate::stores::client::final_reads::NodeFinalReads;

/// How long a writer that is pinned to one node waits after a failed request, as a non-leader
/// rejects every write. Also the delay between its requests while the load is reduced.
const PINNED_BACKOFF_NS: u64 = 40_000_000;

impl MixedWorkload {
    /// Returns each workload's key prefix, which keeps its objects apart from those of the others.
    fn key_prefixes(&self) -> impl Iterator<Item = String> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        self.workloads().enumerate().map(move |(index, workload)| {
            let name = workload.name();
            let count = counts.entry(name.to_owned()).or_default();
            *count += 1;
            match (index, *count) {
                (0, _) => String::new(),
                (_, 1) => format!("{name}-"),
                (_, number) => format!("{name}{number}-"),
            }
        })
    }

    pub(in crate::plan) fn instantiate(
        &self,
        n_long_lived_keys: u32,
    ) -> Result<WorkloadInstance, String> {
        let specs = self.0.iter().zip(self.client_ranges()).zip(self.key_prefixes());
        let parts = specs.map(|((MixedPart { workload, posted }, clients), prefix)| {
            let with_reads_percent = |percent| {
                let mut only = workload.clone();
                only.options_mut().reads_percent = percent;
                only.instantiate(n_long_lived_keys)
            };
            let pinned = if *posted {
                Some([with_reads_percent(100)?, with_reads_percent(0)?])
            } else {
                None
            };
            Ok(WorkloadInMix {
                workload: workload.instantiate(n_long_lived_keys)?,
                pinned,
                clients,
                prefix,
            })
        });
        Ok(WorkloadInstance::Mixed(parts.collect::<Result<_, String>>()?))
    }
}

/// One workload of a mix, ready to generate requests, with its clients and key prefix.
#[derive(Debug, Clone)]
pub(crate) struct WorkloadInMix {
    pub(crate) workload: WorkloadInstance,
    /// The two workloads that clients run if they are pinned to nodes. Clients with an even index
    /// run the first, which only reads. The others run the second, which only writes.
    pinned: Option<[WorkloadInstance; 2]>,
    /// Indices of this part's clients among all clients.
    pub(crate) clients: Range<u32>,
    /// Prefix added to this workload's keys, to keep them apart from those of the other workloads.
    prefix: String,
}

impl WorkloadInMix {
    /// Returns those of `keys` that belong to this workload, with the workload's key prefix
    /// removed.
    fn select_and_unprefix_keys(
        &self,
        keys: &BTreeSet<Arc<str>>,
        all_workloads: &[WorkloadInMix],
    ) -> BTreeSet<Arc<str>> {
        let is_other = |key: &str| {
            let longer =
                all_workloads.iter().filter(|other| other.prefix.len() > self.prefix.len());
            longer.into_iter().any(|other| key.starts_with(&other.prefix))
        };
        let own = keys.iter().filter(|key| !is_other(key));
        own.filter_map(|key| key.strip_prefix(&*self.prefix)).map(Arc::from).collect()
    }

    /// Returns the final reads for each live node, with prefixed keys.
    fn final_reads(&self, keys: &BTreeSet<Arc<str>>, live_nodes: &[String]) -> Vec<NodeFinalReads> {
        let named = |requests: Vec<squall_workloads::StoreRequest>| {
            requests.iter().map(|request| request.prefixed(&self.prefix)).collect()
        };
        let shares = self.workload.plan_final_reads(keys, live_nodes).into_iter();
        let own = |share: NodeFinalReads| NodeFinalReads {
            required: named(share.required),
            optional: named(share.optional),
            ..share
        };
        shares.map(own).collect()
    }
}

/// Generates one workload's final reads, and the requests that test whether a node serves reads.
pub(crate) struct FinalReadGenerator<'a> {
    /// Index of the workload within the mixed workload.
    pub(crate) index: u32,
    part: Option<&'a WorkloadInMix>,
    workload: &'a WorkloadInstance,
    keys: BTreeSet<Arc<str>>,
}

impl FinalReadGenerator<'_> {
    /// Returns the final reads for each live node.
    pub(crate) fn final_reads(&self, live: &[String]) -> Vec<NodeFinalReads> {
        match self.part {
            Some(part) => part.final_reads(&self.keys, live),
            None => self.workload.plan_final_reads(&self.keys, live),
        }
    }

    /// Returns read requests that are sent to a node to find out whether it refuses to serve
    /// clients.
    pub(crate) fn probe_requests(&self) -> Vec<squall_workloads::StoreRequest> {
        match self.part {
            Some(part) => {
                let probes = part.workload.availability_probe_requests(&self.keys);
                probes.iter().map(|probe| probe.prefixed(&part.prefix)).collect()
            }
            None => self.workload.availability_probe_requests(&self.keys),
        }
    }

    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Returns the workload's kind, if it is transactional.
    pub(crate) fn transaction_kind(&self) -> Option<TransactionWorkloadKind> {
        match self.part.map_or(self.workload, |part| &part.workload) {
            WorkloadInstance::Transactions(workload) => Some(workload.kind()),
            _ => None,
        }
    }
}

impl WorkloadInstance {
    /// Returns a generator of final reads for each workload, skipping the workloads whose index is
    /// in `excluded`.
    pub(crate) fn final_read_generators(
        &self,
        keys: &BTreeSet<Arc<str>>,
        excluded: &BTreeSet<u32>,
    ) -> Vec<FinalReadGenerator<'_>> {
        let WorkloadInstance::Mixed(parts) = self else {
            return vec![FinalReadGenerator {
                index: 0,
                part: None,
                workload: self,
                keys: keys.clone(),
            }];
        };
        let included = (0..).zip(parts).filter(|(index, _)| !excluded.contains(index));
        included
            .map(|(index, part)| FinalReadGenerator {
                index,
                part: Some(part),
                workload: self,
                keys: part.select_and_unprefix_keys(keys, parts),
            })
            .collect()
    }

    /// Returns the prefix of the keys of the workload at `index`.
    pub(crate) fn key_prefix(&self, index: usize) -> &str {
        match self {
            WorkloadInstance::Mixed(parts) => &parts[index].prefix,
            _ => "",
        }
    }

    /// Returns the index of the workload that `client` belongs to.
    pub(crate) fn workload_index_of_client(&self, client: u32) -> u32 {
        let WorkloadInstance::Mixed(parts) = self else { return 0 };
        let index = parts.iter().position(|part| part.clients.contains(&client));
        u32::try_from(index.unwrap_or_default()).unwrap_or_default()
    }
}

impl RunPlan {
    /// Returns the request generator for one client of a mixed workload.
    pub(in crate::plan) fn request_generator_in_mix(
        &self,
        workloads: &[WorkloadInMix],
        client: u32,
    ) -> Box<dyn RequestGenerator> {
        let part = workloads.iter().find(|part| part.clients.contains(&client));
        let part = part.expect("every client belongs to a workload");
        let local_index = client - part.clients.start;
        // In an upgrade, the times of the faults are not known in advance.
        let timed = if self.upgrade.is_some() { &[][..] } else { &self.schedule };
        let quiet_periods = || QuietPeriods::from_schedule(timed);
        let inner = match &part.pinned {
            Some([reads, _]) if local_index.is_multiple_of(2) => {
                self.request_generator(reads, local_index)
            }
            Some([_, writes]) => Box::new(PinnedWriteGenerator(
                self.request_generator(writes, local_index),
                quiet_periods(),
            )),
            None if workloads.iter().any(|part| part.pinned.is_some()) => {
                let periods = quiet_periods();
                Box::new(QuietPeriodWriteFilter::new(
                    self.request_generator(&part.workload, local_index),
                    move |now_ns| periods.contains(now_ns),
                ))
            }
            None => self.request_generator(&part.workload, local_index),
        };
        match &*part.prefix {
            "" => inner,
            prefix => Box::new(KeyPrefixedClient { inner, prefix: prefix.to_owned() }),
        }
    }
}

/// Request generator that writes to one fixed node, and backs off after failures and in quiet
/// periods.
struct PinnedWriteGenerator(Box<dyn RequestGenerator>, QuietPeriods);

impl RequestGenerator for PinnedWriteGenerator {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep {
        match last {
            Some(ClientOutcome::Failed(_)) => RequestStep::WaitUntil(now_ns + PINNED_BACKOFF_NS),
            Some(_) if self.1.contains(now_ns) => {
                RequestStep::WaitUntil(now_ns + PINNED_BACKOFF_NS)
            }
            _ => self.0.next(now_ns, last),
        }
    }
}

/// Request generator that adds a prefix to every key.
struct KeyPrefixedClient {
    inner: Box<dyn RequestGenerator>,
    prefix: String,
}

impl RequestGenerator for KeyPrefixedClient {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep {
        match self.inner.next(now_ns, last) {
            RequestStep::Ask(request) => RequestStep::Ask(request.prefixed(&self.prefix)),
            other => other,
        }
    }
}
