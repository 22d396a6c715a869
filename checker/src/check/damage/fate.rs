//! Finds the write that a counterexample's read missed, and follows it through the rest of the
//! history.
//!
//! One read cannot tell a lost write from a stale replica, but later reads often can. If they
//! cannot, for example because the key was overwritten at once, the fate is undecided.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use super::objects::{DataObject, DataObjects, Effect, ObjectAccess};
use super::{Damage, MissOutcome, MissedWrite};
use crate::history::operation::Operation;
use crate::history::register_effect::RegisterEffect;
use crate::history::values::ValueId;
use crate::model::{ModelChoice, ModelValue};

/// Maximum number of a witness's operations that are compared with each other.
const CITED_MAX: usize = 1_000;

/// Maximum number of a witness's set elements that are examined. Each takes a pass over all reads.
const ELEMENTS_MAX: usize = 3;

/// What became of a write after a read had missed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteFate {
    /// The write is lost, and every node served an older value.
    LostOnAllNodes,
    /// The final reads of the object missed the write, but not every node was read.
    Lost,
    /// A later or a final read returned the write, so the read was stale.
    Kept,
    /// The history does not tell.
    Undecided,
}

impl WriteFate {
    /// Returns whether the write is lost, on all nodes or on those that were read.
    pub fn is_lost(self) -> bool {
        !matches!(self, WriteFate::Kept | WriteFate::Undecided)
    }
}

/// A write, the read that missed it, and what the clients saw afterwards.
#[derive(Debug)]
pub struct FollowedWrite<'a> {
    /// The write and the read.
    pub miss: MissedWrite<'a>,
    /// The value or element that was written, as JSON text.
    pub value: String,
    /// Whether the write changed one element of a set or list.
    pub is_element: bool,
    /// Whether the write deleted the key or removed the element.
    pub is_delete: bool,
    /// The operation that best shows that the store had the write after the read began, or in the end.
    pub later_sighting: Option<&'a Operation>,
    /// The nodes that served an older value after the write was last seen.
    pub nodes_without_write: BTreeSet<&'a str>,
    /// Whether another write may have replaced the value during or after the read.
    pub is_overwritten: bool,
    /// Whether only another read orders the two values, so that it may be the stale one instead.
    pub is_ambiguous: bool,
    /// Whether a read of the value can only have seen this write.
    pub is_identifiable: bool,
    /// What became of the write.
    pub fate: WriteFate,
}

impl<'a> DataObjects<'a> {
    /// Finds the first of the `cited` operations that missed a write to `object`. Returns `None` if
    /// the violation is of another kind, such as a read of a value that no client wrote.
    pub(super) fn follow_missed_write(
        &self,
        (object, model): (&DataObject<'a>, ModelChoice),
        damage: &Damage<'_>,
        cited: &[&Operation],
    ) -> Option<FollowedWrite<'a>> {
        let cited = &cited[cited.len().saturating_sub(CITED_MAX)..];
        if !object.is_collection {
            return self.find_missed_write(object, None, damage, cited);
        }
        let mut elements: Vec<ValueId> =
            accesses_of(object, cited).filter_map(changed_element).collect();
        elements.dedup();
        elements.into_iter().take(ELEMENTS_MAX).find_map(|element| {
            self.find_missed_write(
                &self.element_as_register(object, model, element),
                Some(element),
                damage,
                cited,
            )
        })
    }

    /// Treats an element of a set or list as a register that an add sets and a remove deletes.
    fn element_as_register(
        &self,
        object: &DataObject<'a>,
        model: ModelChoice,
        element: ValueId,
    ) -> DataObject<'a> {
        let value = |is_present: bool| {
            if is_present { ValueId::from_integer(1) } else { Some(ValueId::NULL) }
        };
        let accesses = object.accesses.iter().filter_map(|access| {
            let effect = match access.effect {
                Effect::Add(it) if it == element => RegisterEffect::Wrote(value(true)?),
                Effect::Remove(it) if it == element => RegisterEffect::Wrote(value(false)?),
                Effect::Contains(it, has) if it == element => RegisterEffect::Observed(value(has)?),
                _ => RegisterEffect::Observed(value(
                    self.elements(access, model)?.contains(&self.value(element)),
                )?),
            };
            Some(ObjectAccess { effect: Effect::Value(effect), ..*access })
        });
        DataObject { accesses: accesses.collect(), writes: OnceCell::new(), ..*object }
    }

    fn find_missed_write(
        &self,
        register: &DataObject<'a>,
        element: Option<ValueId>,
        damage: &Damage<'_>,
        cited: &[&Operation],
    ) -> Option<FollowedWrite<'a>> {
        let cited: Vec<&ObjectAccess<'a>> = accesses_of(register, cited).collect();
        let is_missed = |read: &ObjectAccess<'_>, newer: &ObjectAccess<'_>| {
            newer.precedes(read) && register.saw_older_value(read, newer)
        };
        let is_lost = |write: &ObjectAccess<'_>| {
            let from = damage
                .vanished
                .partition_point(|it| it.write.invoked_ns < write.operation.invoked_ns);
            let same = damage.vanished[from..]
                .iter()
                .take_while(|it| it.write.invoked_ns == write.operation.invoked_ns);
            // A transaction may have lost only some of its writes.
            same.filter(|it| it.outcome == MissOutcome::Lost).any(|it| write.is(it.write))
                && (!register.has_transactions
                    || damage
                        .lost_in_transactions
                        .contains(&(register.key, element.or(write.wrote()))))
        };
        let follow = |read: &ObjectAccess<'a>, newer: &ObjectAccess<'a>| {
            let write = match newer.wrote() {
                Some(_) => newer,
                None => register.only_write_of(newer.saw()?).or_else(|| {
                    let mut writes = cited.iter().copied().filter(|it| it.wrote() == newer.saw());
                    writes.next().filter(|_| writes.next().is_none())
                })?,
            };
            self.follow((register, element), [write, newer, read], (damage, is_lost(write)))
        };
        let (read, newer) = cited.iter().find_map(|&read| {
            Some((read, *cited.iter().rev().find(|newer| is_missed(read, newer))?))
        })?;
        let own = follow(read, newer);
        if own.as_ref().is_some_and(|it| it.fate != WriteFate::Undecided && !it.is_ambiguous) {
            return own;
        }
        // The read may have missed several writes. One that was served again tells most.
        let later =
            register.accesses.iter().filter(|it| !it.precedes(read) && read.saw().is_some());
        let mut served_again = later.filter_map(|it| register.only_write_of(it.saw()?));
        let served_again = served_again.find(|write| is_missed(read, write));
        served_again.and_then(|it| follow(read, it)).filter(|it| it.fate == WriteFate::Kept).or(own)
    }

    /// Collects the later operations on the value of `write`. `newer` wrote or found that value
    /// before `read` began.
    fn follow(
        &self,
        (register, element): (&DataObject<'a>, Option<ValueId>),
        [write, newer, read]: [&ObjectAccess<'a>; 3],
        (damage, is_lost): (&Damage<'_>, bool),
    ) -> Option<FollowedWrite<'a>> {
        let (history, value) = (self.history, write.wrote()?);
        let is_other = |it: &&ObjectAccess<'_>| !it.is(write.operation);
        // Once the same value is written again, reads no longer tell the two writes apart.
        let mut repeats = register.writes_of(value).filter(is_other);
        let repeat = repeats.find(|it| !it.precedes(write));
        let is_sighting = |it: &&ObjectAccess<'_>| {
            it.saw() == Some(value)
                && !it.precedes(write)
                && repeat.is_none_or(|repeat| it.precedes(repeat))
        };
        let sightings = || register.accesses.iter().filter(is_sighting);
        let last = sightings().next_back();
        let is_miss = |it: &&ObjectAccess<'_>| {
            newer.precedes(it)
                && last.is_none_or(|last| last.precedes(it))
                && (it.saw().is_some() || it.is(read.operation))
                && register.saw_older_value(it, newer)
        };
        let misses =
            register.accesses.iter().filter(|it| it.operation.node.is_some()).filter(is_miss);
        let without: BTreeSet<&str> = misses.filter_map(|it| history.node(it.operation)).collect();
        let named = history.header.iter().flat_map(|header| &header.nodes).map(String::as_str);
        let is_everywhere = named.chain(history.nodes.iter()).all(|it| without.contains(it));
        let elsewhere =
            sightings().find(|it| read.precedes(it) && it.operation.node != read.operation.node);
        // A node that showed the write only before the read may have lost it since.
        let later = elsewhere.or(last).filter(|it| !it.precedes(read));
        let finals = damage.final_sightings.iter().filter(|it| write.is(it[0]));
        let shown = finals.filter_map(|[_, shown]| sightings().find(|it| it.is(shown))).next();
        let kept = later.filter(|it| read.precedes(it)).or(shown);
        let is_identifiable = register.only_write_of(value).is_some();
        let (fate, outcome) = match kept {
            _ if is_lost && is_everywhere && !without.is_empty() => {
                (WriteFate::LostOnAllNodes, MissOutcome::Lost)
            }
            _ if is_lost => (WriteFate::Lost, MissOutcome::Lost),
            Some(_) if is_identifiable => (WriteFate::Kept, MissOutcome::Kept),
            Some(_) => (WriteFate::Kept, MissOutcome::Undecided),
            _ => (WriteFate::Undecided, MissOutcome::Undecided),
        };
        let is_overwrite =
            |it: &ObjectAccess<'_>| it.wrote().is_some() && it.is_ok() && !it.precedes(read);
        let shown = self.display(&self.value(element.unwrap_or(value)));
        Some(FollowedWrite {
            miss: MissedWrite::new(write, read, outcome),
            is_delete: if element.is_some() {
                value == ValueId::NULL
            } else {
                shown == ModelValue::Null.to_string()
            },
            value: shown,
            is_element: element.is_some(),
            later_sighting: kept.or(later).map(|it| it.operation),
            nodes_without_write: without,
            is_overwritten: register.accesses.iter().filter(is_other).any(is_overwrite),
            is_ambiguous: read.saw().is_some() && !register.saw_older_value(read, write),
            is_identifiable,
            fate,
        })
    }
}

/// Returns the accesses of `object` by the `cited` operations, in invocation order.
fn accesses_of<'o, 'a>(
    object: &'o DataObject<'a>,
    cited: &[&Operation],
) -> impl Iterator<Item = &'o ObjectAccess<'a>> {
    let positions = cited.iter().flat_map(|operation| {
        let from =
            object.accesses.partition_point(|it| it.operation.invoked_ns < operation.invoked_ns);
        let same = (from..object.accesses.len())
            .take_while(|at| object.accesses[*at].operation.invoked_ns == operation.invoked_ns);
        same.filter(|at| object.accesses[*at].is(operation))
    });
    BTreeSet::from_iter(positions).into_iter().map(|at| &object.accesses[at])
}

fn changed_element(access: &ObjectAccess<'_>) -> Option<ValueId> {
    match access.effect {
        Effect::Add(element) | Effect::Remove(element) | Effect::Contains(element, _) => {
            Some(element)
        }
        Effect::Value(_) => None,
    }
}

impl DataObject<'_> {
    /// Returns whether the value that `read` found is certainly older than the one that `newer`
    /// wrote or found.
    fn saw_older_value(&self, read: &ObjectAccess<'_>, newer: &ObjectAccess<'_>) -> bool {
        let Some(new) = newer.wrote().or(newer.saw()) else { return false };
        let Some(old) = read.saw().filter(|old| *old != new) else {
            let is_irrelevant = |other: &ObjectAccess<'_>| {
                other.wrote().is_none_or(|value| value == new)
                    || other.precedes(newer)
                    || read.precedes(other)
            };
            return read.effect == Effect::Value(RegisterEffect::ObservedOther(new))
                && self.accesses.iter().all(is_irrelevant);
        };
        if newer.saw() == Some(old) && self.only_write_of(old).is_some() {
            return true;
        }
        self.settled_ns(read).is_some_and(|settled_ns| settled_ns < newer.start_ns)
    }
}
