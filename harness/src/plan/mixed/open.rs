//! Generates the requests of a mixed workload's clients, and its final reads.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use squall_workloads::{ClientOutcome, RequestGenerator, RequestStep, TransactionWorkloadKind};

use super::quiet_period::{QuietPeriodClient, QuietPeriods};
use super::{MixedPart, MixedWorkload};
use crate::client::final_reads::NodeReads;
use crate::plan::{OpenWorkload, Plan};

/// Pause of a pinned writer after a failed request, and between requests in a quiet period. A node
/// that is not the leader rejects every write.
const PINNED_BACKOFF_NS: u64 = 40_000_000;

impl MixedWorkload {
    /// Returns each workload's key prefix, which keeps its objects apart from those of the others.
    fn key_prefixes(&self) -> impl Iterator<Item = String> {
        let name = |index: usize| self.0[index].workload.name();
        (0..self.0.len()).map(move |index| {
            let before = (0..index).filter(|other| name(*other) == name(index)).count();
            match (index, before) {
                (0, _) => String::new(),
                (_, 0) => format!("{}-", name(index)),
                (_, before) => format!("{}{}-", name(index), before + 1),
            }
        })
    }

    pub(in crate::plan) fn open(&self, lasting_keys: u32) -> Result<OpenWorkload, String> {
        let specs = self.0.iter().zip(self.client_ranges()).zip(self.key_prefixes());
        let parts = specs.map(|((MixedPart { workload, posted }, clients), prefix)| {
            let with_reads_percent = |percent| {
                let mut only = workload.clone();
                only.options_mut().reads_percent = percent;
                only.open(lasting_keys)
            };
            let pinned = if *posted {
                Some([with_reads_percent(100)?, with_reads_percent(0)?])
            } else {
                None
            };
            Ok(OpenWorkloadPart { workload: workload.open(lasting_keys)?, pinned, clients, prefix })
        });
        Ok(OpenWorkload::Mixed(parts.collect::<Result<_, String>>()?))
    }
}

/// An instantiated part of a mixed workload, with its clients and key prefix.
#[derive(Debug, Clone)]
pub struct OpenWorkloadPart {
    pub(crate) workload: OpenWorkload,
    /// For pinned clients: the read-only and write-only workloads, assigned alternately.
    pinned: Option<[OpenWorkload; 2]>,
    /// Indices of this part's clients among all clients.
    pub(crate) clients: Range<u32>,
    /// Prefix of this part's keys.
    prefix: String,
}

impl OpenWorkloadPart {
    /// Returns the keys that belong to this part, with its prefix removed.
    fn own_keys(
        &self,
        keys: &BTreeSet<Arc<str>>,
        others: &[OpenWorkloadPart],
    ) -> BTreeSet<Arc<str>> {
        let is_other = |key: &str| {
            let longer = others.iter().filter(|other| other.prefix.len() > self.prefix.len());
            longer.into_iter().any(|other| key.starts_with(&other.prefix))
        };
        let own = keys.iter().filter(|key| !is_other(key));
        own.filter_map(|key| key.strip_prefix(&*self.prefix)).map(Arc::from).collect()
    }

    /// Returns the final reads for each live node, with prefixed keys.
    fn final_reads(&self, keys: &BTreeSet<Arc<str>>, live: &[String]) -> Vec<NodeReads> {
        let named = |requests: Vec<squall_workloads::StoreRequest>| {
            requests.iter().map(|request| request.prefixed(&self.prefix)).collect()
        };
        let shares = self.workload.final_reads(keys, live).into_iter();
        let own = |share: NodeReads| NodeReads {
            required: named(share.required),
            optional: named(share.optional),
            ..share
        };
        shares.map(own).collect()
    }
}

/// One workload at the end of a run, which supplies the final reads and the probe requests.
pub(crate) struct FinalReadPart<'a> {
    /// Index of the workload within the mixed workload.
    pub(crate) index: u32,
    part: Option<&'a OpenWorkloadPart>,
    workload: &'a OpenWorkload,
    keys: BTreeSet<Arc<str>>,
}

impl FinalReadPart<'_> {
    /// Returns the final reads for each live node.
    pub(crate) fn final_reads(&self, live: &[String]) -> Vec<NodeReads> {
        match self.part {
            Some(part) => part.final_reads(&self.keys, live),
            None => self.workload.final_reads(&self.keys, live),
        }
    }

    /// Returns the requests that test whether a node rejects operations.
    pub(crate) fn probes(&self) -> Vec<squall_workloads::StoreRequest> {
        match self.part {
            Some(part) => {
                let probes = part.workload.probes(&self.keys);
                probes.iter().map(|probe| probe.prefixed(&part.prefix)).collect()
            }
            None => self.workload.probes(&self.keys),
        }
    }

    /// Returns true if the final reads drain queues, which takes longer than a plain read.
    pub(crate) fn drains_queues(&self) -> bool {
        let workload = self.part.map_or(self.workload, |part| &part.workload);
        matches!(workload, OpenWorkload::Transactions(it) if it.kind() == TransactionWorkloadKind::Queue)
    }
}

impl OpenWorkload {
    /// Returns the workloads that get final reads, except those whose index is in `excluded`.
    pub(crate) fn final_read_parts(
        &self,
        keys: &BTreeSet<Arc<str>>,
        excluded: &BTreeSet<u32>,
    ) -> Vec<FinalReadPart<'_>> {
        let OpenWorkload::Mixed(parts) = self else {
            return vec![FinalReadPart {
                index: 0,
                part: None,
                workload: self,
                keys: keys.clone(),
            }];
        };
        let included = (0..).zip(parts).filter(|(index, _)| !excluded.contains(index));
        included
            .map(|(index, part)| FinalReadPart {
                index,
                part: Some(part),
                workload: self,
                keys: part.own_keys(keys, parts),
            })
            .collect()
    }

    /// Returns the index of the workload that `client` belongs to.
    pub(crate) fn part_index(&self, client: u32) -> u32 {
        let OpenWorkload::Mixed(parts) = self else { return 0 };
        let index = parts.iter().position(|part| part.clients.contains(&client));
        u32::try_from(index.unwrap_or_default()).unwrap_or_default()
    }
}

impl Plan {
    /// Returns the request generator for one client of a mixed workload.
    pub(in crate::plan) fn mixed_requests(
        &self,
        parts: &[OpenWorkloadPart],
        client: u32,
    ) -> Box<dyn RequestGenerator> {
        let part = parts.iter().find(|part| part.clients.contains(&client));
        let part = part.expect("clients are counted over all workloads");
        let local_index = client - part.clients.start;
        let quiet_periods = || QuietPeriods::from_schedule(&self.schedule);
        let inner = match &part.pinned {
            Some([reads, _]) if local_index.is_multiple_of(2) => self.requests(reads, local_index),
            Some([_, writes]) => {
                Box::new(PinnedWriter(self.requests(writes, local_index), quiet_periods()))
            }
            None if parts.iter().any(|part| part.pinned.is_some()) => Box::new(
                QuietPeriodClient::new(self.requests(&part.workload, local_index), quiet_periods()),
            ),
            None => self.requests(&part.workload, local_index),
        };
        match &*part.prefix {
            "" => inner,
            prefix => Box::new(KeyPrefixedClient { inner, prefix: prefix.to_owned() }),
        }
    }
}

/// Request generator that writes to one fixed node, and backs off after failures and in quiet
/// periods.
struct PinnedWriter(Box<dyn RequestGenerator>, QuietPeriods);

impl RequestGenerator for PinnedWriter {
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
