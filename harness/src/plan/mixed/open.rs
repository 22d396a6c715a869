//! Generates the requests of a mixed workload's clients, and its final reads.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use squall_workloads::{Outcome, Requests, TransactionKind, Turn};

use super::lull::{Lulled, Lulls};
use super::{Mixed, Strand};
use crate::client::final_reads::Share;
use crate::plan::{OpenWorkload, Plan};

/// Pause of a pinned writer after a failed request, and between requests in a quiet period. A node
/// that is not the leader rejects every write.
const REST_NS: u64 = 40_000_000;

impl Mixed {
    /// Returns each workload's key prefix, which keeps its objects apart from those of the others.
    fn prefixes(&self) -> impl Iterator<Item = String> {
        let name = |place: usize| self.0[place].workload.name();
        (0..self.0.len()).map(move |place| {
            let before = (0..place).filter(|other| name(*other) == name(place)).count();
            match (place, before) {
                (0, _) => String::new(),
                (_, 0) => format!("{}-", name(place)),
                (_, before) => format!("{}{}-", name(place), before + 1),
            }
        })
    }

    pub(in crate::plan) fn open(&self, lasting_keys: u32) -> Result<OpenWorkload, String> {
        let strands = self.0.iter().zip(self.clients()).zip(self.prefixes());
        let parts = strands.map(|((Strand { workload, posted }, clients), prefix)| {
            let reading = |percent| {
                let mut only = workload.clone();
                only.options_mut().reads_percent = percent;
                only.open(lasting_keys)
            };
            let posts = if *posted { Some([reading(100)?, reading(0)?]) } else { None };
            Ok(OpenPart { workload: workload.open(lasting_keys)?, posts, clients, prefix })
        });
        Ok(OpenWorkload::Mixed(parts.collect::<Result<_, String>>()?))
    }
}

/// An instantiated part of a mixed workload, with its clients and key prefix.
#[derive(Debug, Clone)]
pub struct OpenPart {
    pub(crate) workload: OpenWorkload,
    /// For pinned clients: the read-only and write-only workloads, assigned alternately.
    posts: Option<[OpenWorkload; 2]>,
    /// Indices of this part's clients among all clients.
    pub(crate) clients: Range<u32>,
    /// Prefix of this part's keys.
    prefix: String,
}

impl OpenPart {
    /// Returns the keys that belong to this part, with its prefix removed.
    fn own_keys(&self, keys: &BTreeSet<Arc<str>>, others: &[OpenPart]) -> BTreeSet<Arc<str>> {
        let is_other = |key: &str| {
            let longer = others.iter().filter(|other| other.prefix.len() > self.prefix.len());
            longer.into_iter().any(|other| key.starts_with(&other.prefix))
        };
        let own = keys.iter().filter(|key| !is_other(key));
        own.filter_map(|key| key.strip_prefix(&*self.prefix)).map(Arc::from).collect()
    }

    /// Returns the final reads for each live node, with prefixed keys.
    fn final_reads(&self, keys: &BTreeSet<Arc<str>>, live: &[String]) -> Vec<Share> {
        let named = |requests: Vec<squall_workloads::Request>| {
            requests.iter().map(|request| request.prefixed(&self.prefix)).collect()
        };
        let shares = self.workload.final_reads(keys, live).into_iter();
        let own =
            |share: Share| Share { must: named(share.must), more: named(share.more), ..share };
        shares.map(own).collect()
    }
}

/// One workload at the end of a run, which supplies the final reads and the probe requests.
pub(crate) struct LastPart<'a> {
    /// Index of the workload within the mixed workload.
    pub(crate) place: u32,
    part: Option<&'a OpenPart>,
    whole: &'a OpenWorkload,
    keys: BTreeSet<Arc<str>>,
}

impl LastPart<'_> {
    /// Returns the final reads for each live node.
    pub(crate) fn final_reads(&self, live: &[String]) -> Vec<Share> {
        match self.part {
            Some(part) => part.final_reads(&self.keys, live),
            None => self.whole.final_reads(&self.keys, live),
        }
    }

    /// Returns the requests that test whether a node rejects operations.
    pub(crate) fn probes(&self) -> Vec<squall_workloads::Request> {
        match self.part {
            Some(part) => {
                let probes = part.workload.probes(&self.keys);
                probes.iter().map(|probe| probe.prefixed(&part.prefix)).collect()
            }
            None => self.whole.probes(&self.keys),
        }
    }

    /// Returns true if the final reads drain queues, which takes longer than a plain read.
    pub(crate) fn drains(&self) -> bool {
        let workload = self.part.map_or(self.whole, |part| &part.workload);
        matches!(workload, OpenWorkload::Transactions(it) if it.kind() == TransactionKind::Queue)
    }
}

impl OpenWorkload {
    /// Returns the workloads that get final reads, except those whose index is in `excluded`.
    pub(crate) fn last_parts(
        &self,
        keys: &BTreeSet<Arc<str>>,
        left_out: &BTreeSet<u32>,
    ) -> Vec<LastPart<'_>> {
        let OpenWorkload::Mixed(parts) = self else {
            return vec![LastPart { place: 0, part: None, whole: self, keys: keys.clone() }];
        };
        let here = (0..).zip(parts).filter(|(place, _)| !left_out.contains(place));
        here.map(|(place, part)| LastPart {
            place,
            part: Some(part),
            whole: self,
            keys: part.own_keys(keys, parts),
        })
        .collect()
    }

    /// Returns the index of the workload that `client` belongs to.
    pub(crate) fn part_of(&self, client: u32) -> u32 {
        let OpenWorkload::Mixed(parts) = self else { return 0 };
        let place = parts.iter().position(|part| part.clients.contains(&client));
        u32::try_from(place.unwrap_or_default()).unwrap_or_default()
    }
}

impl Plan {
    /// Returns the request generator for one client of a mixed workload.
    pub(in crate::plan) fn requests_of(
        &self,
        parts: &[OpenPart],
        client: u32,
    ) -> Box<dyn Requests> {
        let part = parts.iter().find(|part| part.clients.contains(&client));
        let part = part.expect("clients are counted over all workloads");
        let own = client - part.clients.start;
        let lulls = || Lulls::of(&self.schedule);
        let inner = match &part.posts {
            Some([reads, _]) if own.is_multiple_of(2) => self.requests(reads, own),
            Some([_, changes]) => Box::new(Posted(self.requests(changes, own), lulls())),
            None if parts.iter().any(|part| part.posts.is_some()) => {
                Box::new(Lulled::new(self.requests(&part.workload, own), lulls()))
            }
            None => self.requests(&part.workload, own),
        };
        match &*part.prefix {
            "" => inner,
            prefix => Box::new(Renamed { inner, prefix: prefix.to_owned() }),
        }
    }
}

/// Request generator that writes to one fixed node, and backs off after failures and in quiet
/// periods.
struct Posted(Box<dyn Requests>, Lulls);

impl Requests for Posted {
    fn next(&mut self, now_ns: u64, last: Option<&Outcome>) -> Turn {
        match last {
            Some(Outcome::Failed(_)) => Turn::WaitUntil(now_ns + REST_NS),
            Some(_) if self.1.contain(now_ns) => Turn::WaitUntil(now_ns + REST_NS),
            _ => self.0.next(now_ns, last),
        }
    }
}

/// Request generator that adds a prefix to every key.
struct Renamed {
    inner: Box<dyn Requests>,
    prefix: String,
}

impl Requests for Renamed {
    fn next(&mut self, now_ns: u64, last: Option<&Outcome>) -> Turn {
        match self.inner.next(now_ns, last) {
            Turn::Ask(request) => Turn::Ask(request.prefixed(&self.prefix)),
            other => other,
        }
    }
}
