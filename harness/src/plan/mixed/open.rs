//! What the clients of several workloads ask, during the load and at the end.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use squall_workloads::{Outcome, Requests, TransactionKind, Turn};

use super::lull::{Lulled, Lulls};
use super::{Mixed, Strand};
use crate::client::final_reads::Share;
use crate::plan::{OpenWorkload, Plan};

/// How long a client that stays at its node leaves it alone after a refusal, and in a lull. A node
/// that does not lead refuses every change.
const REST_NS: u64 = 40_000_000;

impl Mixed {
    /// What the names of each workload's objects begin with.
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

/// One of several workloads, ready to be asked.
#[derive(Debug, Clone)]
pub struct OpenPart {
    pub(crate) workload: OpenWorkload,
    /// What its clients ask by turns if they stay at their nodes: reads alone, and changes alone.
    posts: Option<[OpenWorkload; 2]>,
    /// Its clients among all.
    pub(crate) clients: Range<u32>,
    /// What the names of its objects begin with.
    prefix: String,
}

impl OpenPart {
    /// Its share of the keys that may have been written, by their own names.
    fn own_keys(&self, keys: &BTreeSet<Arc<str>>, others: &[OpenPart]) -> BTreeSet<Arc<str>> {
        let is_other = |key: &str| {
            let longer = others.iter().filter(|other| other.prefix.len() > self.prefix.len());
            longer.into_iter().any(|other| key.starts_with(&other.prefix))
        };
        let own = keys.iter().filter(|key| !is_other(key));
        own.filter_map(|key| key.strip_prefix(&*self.prefix)).map(Arc::from).collect()
    }

    /// What each live node is asked for at the end.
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

/// One workload at the end of a run: what reads it once more, and what shows whether a node refuses.
pub(crate) struct LastPart<'a> {
    /// Its place among all; the first is 0.
    pub(crate) place: u32,
    part: Option<&'a OpenPart>,
    whole: &'a OpenWorkload,
    keys: BTreeSet<Arc<str>>,
}

impl LastPart<'_> {
    /// What each live node is asked for.
    pub(crate) fn final_reads(&self, live: &[String]) -> Vec<Share> {
        match self.part {
            Some(part) => part.final_reads(&self.keys, live),
            None => self.whole.final_reads(&self.keys, live),
        }
    }

    /// What nodes are asked for to see whether they refuse.
    pub(crate) fn probes(&self) -> Vec<squall_workloads::Request> {
        match self.part {
            Some(part) => {
                let probes = part.workload.probes(&self.keys);
                probes.iter().map(|probe| probe.prefixed(&part.prefix)).collect()
            }
            None => self.whole.probes(&self.keys),
        }
    }

    /// Whether queues are drained, which takes longer than a read.
    pub(crate) fn drains(&self) -> bool {
        let workload = self.part.map_or(self.whole, |part| &part.workload);
        matches!(workload, OpenWorkload::Transactions(it) if it.kind() == TransactionKind::Queue)
    }
}

impl OpenWorkload {
    /// The workloads to be read at the end, without those that were left out.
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

    /// The place of the workload that a client works for.
    pub(crate) fn part_of(&self, client: u32) -> u32 {
        let OpenWorkload::Mixed(parts) = self else { return 0 };
        let place = parts.iter().position(|part| part.clients.contains(&client));
        u32::try_from(place.unwrap_or_default()).unwrap_or_default()
    }
}

impl Plan {
    /// What one client of several workloads asks.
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

/// A client that changes objects at one node, whether that leads or not.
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

/// A client whose objects have names of their own.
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
