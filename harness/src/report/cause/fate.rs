//! Finds the write that a read missed, and follows it through the rest of the history.
//!
//! One read cannot tell a lost write from a stale replica, but later reads often can. If they
//! cannot, for example because the key was overwritten at once, the fate is undecided.

use std::collections::{BTreeSet, HashSet};

use squall_checker::history::operation::{Operation, Outcome};

use super::accesses::{RegisterAccess, RegisterAccesses};
use super::misses::{MissOutcome, MissedWrite, MissedWrites};

/// Maximum number of a witness's operations that are compared with each other.
const CITED_MAX: usize = 1_000;

/// What became of a write after a read had missed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteFate {
    /// The write is lost, and every node served an older value.
    LostOnAllNodes,
    /// The last reads of the object missed the write, but not every node was read.
    Lost,
    /// A later read returned the write, so the read was stale.
    Kept,
    Undecided,
}

impl WriteFate {
    pub(super) fn is_lost(self) -> bool {
        !matches!(self, WriteFate::Kept | WriteFate::Undecided)
    }
}

/// A write, the read that missed it, and what the clients saw afterwards.
pub(super) struct FollowedWrite<'a> {
    pub(super) accesses: &'a RegisterAccesses<'a>,
    pub(super) write: &'a RegisterAccess<'a>,
    pub(super) read: &'a RegisterAccess<'a>,
    /// The operation that best shows that the store had the write: one that found its value.
    pub(super) sighting: Option<&'a RegisterAccess<'a>>,
    /// The operations that found an older value after the last sighting.
    pub(super) misses: Vec<&'a RegisterAccess<'a>>,
    /// Whether another write may have replaced the value during or after the read.
    pub(super) is_overwritten: bool,
    pub(super) fate: WriteFate,
}

/// Finds the first of the `cited` operations that missed a write. Returns `None` if the violation
/// is of another kind, such as a read of a value that no client wrote.
pub(super) fn find_missed_write<'a>(
    accesses: &'a RegisterAccesses<'a>,
    all: &MissedWrites<'_>,
    cited: &[&Operation],
) -> Option<FollowedWrite<'a>> {
    let cited = &cited[cited.len().saturating_sub(CITED_MAX)..];
    let cited: HashSet<*const Operation> = cited.iter().map(|it| std::ptr::from_ref(*it)).collect();
    let is_cited = |it: &&RegisterAccess<'_>| cited.contains(&std::ptr::from_ref(it.operation));
    let cited: Vec<&RegisterAccess<'_>> = accesses.all.iter().filter(is_cited).collect();
    let is_missed = |read: &RegisterAccess<'_>, newer: &RegisterAccess<'_>| {
        accesses.precedes(newer, read) && accesses.saw_older_value(read, newer)
    };
    let (read, newer) = cited.iter().find_map(|&read| {
        Some((read, *cited.iter().rev().find(|newer| is_missed(read, newer))?))
    })?;
    // The read may have missed several writes. One that was served again tells most.
    let later = accesses.all.iter().filter(|it| !accesses.precedes(it, read));
    let mut served_again = later.filter_map(|it| accesses.only_write_of(it.saw?));
    let served_again = served_again.find(|write| read.saw.is_some() && is_missed(read, write));
    let follow = |newer: &'a RegisterAccess<'a>| {
        let write = match newer.wrote {
            Some(_) => newer,
            None => accesses.only_write_of(newer.saw?).or_else(|| {
                let mut writes = cited.iter().copied().filter(|it| it.wrote == newer.saw);
                writes.next().filter(|_| writes.next().is_none())
            })?,
        };
        let mut missed = FollowedWrite::follow(accesses, read, newer, write)?;
        missed.fate = missed.decide_fate(all);
        Some(missed)
    };
    served_again.and_then(follow).filter(|it| it.fate == WriteFate::Kept).or_else(|| follow(newer))
}

impl<'a> FollowedWrite<'a> {
    /// Collects the later operations on the value of `write`. `newer` wrote or found that value
    /// before `read` began.
    fn follow(
        accesses: &'a RegisterAccesses<'a>,
        read: &'a RegisterAccess<'a>,
        newer: &'a RegisterAccess<'a>,
        write: &'a RegisterAccess<'a>,
    ) -> Option<FollowedWrite<'a>> {
        let value = write.wrote?;
        let is_other = |it: &&RegisterAccess<'_>| !std::ptr::eq(it.operation, write.operation);
        // Once the same value is written again, reads no longer tell the two writes apart.
        let repeat = accesses.writes_of(value).filter(is_other);
        let repeat = repeat.filter(|it| !accesses.precedes(it, write)).min_by_key(invoked_ns);
        let is_sighting = |it: &&RegisterAccess<'_>| {
            it.saw == Some(value)
                && !accesses.precedes(it, write)
                && repeat.is_none_or(|repeat| accesses.precedes(it, repeat))
        };
        let sightings = || accesses.all.iter().filter(is_sighting);
        let last = sightings().max_by_key(invoked_ns);
        let is_miss = |it: &&RegisterAccess<'_>| {
            accesses.precedes(newer, it)
                && last.is_none_or(|last| accesses.precedes(last, it))
                && (it.saw.is_some() || std::ptr::eq(it.operation, read.operation))
                && accesses.saw_older_value(it, newer)
        };
        let is_overwrite = |it: &&RegisterAccess<'_>| {
            it.wrote.is_some()
                && it.operation.outcome == Outcome::Ok
                && !accesses.precedes(it, read)
        };
        let elsewhere = sightings()
            .find(|it| accesses.precedes(read, it) && it.operation.node != read.operation.node);
        Some(FollowedWrite {
            accesses,
            write,
            read,
            sighting: elsewhere.or(last),
            misses: accesses.all.iter().filter(is_miss).collect(),
            is_overwritten: accesses.all.iter().filter(is_other).any(|it| is_overwrite(&it)),
            fate: WriteFate::Undecided,
        })
    }

    fn decide_fate(&self, all: &MissedWrites<'_>) -> WriteFate {
        let (history, missing) = (self.accesses.history, self.nodes_without_write());
        if all.lost().any(|lost| std::ptr::eq(lost.write, self.write.operation)) {
            let named = history.header.iter().flat_map(|header| &header.nodes).map(String::as_str);
            let is_everywhere = named.chain(history.nodes.iter()).all(|it| missing.contains(it));
            return match is_everywhere && !missing.is_empty() {
                true => WriteFate::LostOnAllNodes,
                false => WriteFate::Lost,
            };
        }
        // A node that showed the write only before the read may have lost it since.
        match self.sighting.is_some_and(|it| self.accesses.precedes(self.read, it)) {
            true => WriteFate::Kept,
            false => WriteFate::Undecided,
        }
    }

    /// Returns the miss, if a read of a register missed an acknowledged write that is not lost.
    pub(super) fn as_stale_read(&self) -> Option<MissedWrite<'a>> {
        let (write, read) = (self.write.operation, self.read.operation);
        let outcome = match self.fate {
            WriteFate::Kept => MissOutcome::Kept,
            WriteFate::Undecided => MissOutcome::Undecided,
            WriteFate::Lost | WriteFate::LostOnAllNodes => return None,
        };
        let is_plain = self.accesses.element.is_none() && self.read.saw.is_some();
        (is_plain && write.outcome == Outcome::Ok).then_some(MissedWrite {
            write,
            intact_ns: write.invoked_ns,
            read,
            outcome,
        })
    }

    /// Returns the nodes that served an older value after the write was last seen.
    pub(super) fn nodes_without_write(&self) -> BTreeSet<&'a str> {
        self.misses.iter().filter_map(|miss| self.node(miss)).collect()
    }

    pub(super) fn node(&self, access: &RegisterAccess<'_>) -> Option<&'a str> {
        self.accesses.history.node(access.operation)
    }
}

fn invoked_ns(access: &&RegisterAccess<'_>) -> u64 {
    access.operation.invoked_ns
}
