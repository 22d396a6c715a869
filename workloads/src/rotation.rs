//! Rotates the keys that each group of clients works on.
//!
//! A group consists of consecutively numbered clients, which talk to different nodes. Each group
//! uses a few keys at once and replaces them one at a time. If all were replaced together, a
//! periodic fault would always hit keys of the same age.
//!
//! **Long-lived keys** stay for a whole fault phase. A fault and its timeouts outlast an ordinary
//! key, so data lost in the fault would often be on a key that is no longer read.

use std::ops::Range;

use crate::options::Options;
use crate::rng::SeekableRng;

/// The schedule by which one client group replaces its keys.
#[derive(Debug, Clone)]
pub(crate) struct KeyRotation {
    /// Index of the client group.
    group: u64,
    n_groups: u64,
    slots: Vec<KeySlot>,
}

/// Holds one of the keys that a client group is currently using. When the key's lifetime ends, a
/// fresh key takes over the slot.
#[derive(Debug, Clone)]
struct KeySlot {
    /// Position of this slot among its client group's slots. Slots for long-lived keys and for
    /// short-lived keys are numbered separately.
    index: u64,
    /// Number of slots in the client group, including this one, whose keys have the same
    /// `lifetime`.
    n_slots: u64,
    /// How many operations early this slot replaces its key. Slots differ in this, so that keys are
    /// not all replaced at once.
    stagger: u64,
    /// Number of operations per client after which the slot's key is replaced.
    lifetime: u64,
    /// First character of the key names.
    prefix: char,
}

/// Options for keys that stay in use for more operations than the workload's other keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LongLivedKeyOptions {
    /// Number of long-lived keys that a group uses at once.
    pub(crate) keys: u32,
    /// How many times longer a long-lived key stays in use than other keys.
    pub(crate) lifetime_factor: u64,
}

/// Consecutively numbered clients that share keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClientGroup {
    /// Index of the group, from 0.
    pub(crate) number: u32,
    /// Indexes of the clients in the group.
    pub(crate) members: Range<u32>,
}

impl ClientGroup {
    /// Returns the group that `client` belongs to.
    pub(crate) fn for_client(options: &Options, client: u32) -> ClientGroup {
        let (clients, groups) = (u64::from(options.clients), u64::from(options.group_count()));
        let group = |client: u32| u64::from(client) * groups / clients;
        let number = group(client);
        let first = (0..client).rev().take_while(|other| group(*other) == number).last();
        let end = (client..options.clients).find(|other| group(*other) != number);
        ClientGroup {
            number: u32::try_from(number).expect("there are fewer groups than clients"),
            members: first.unwrap_or(client)..end.unwrap_or(options.clients),
        }
    }
}

impl KeyRotation {
    /// Returns the number of keys that the group uses at once.
    pub(crate) fn slot_count(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn new(
        options: &Options,
        long_lived: LongLivedKeyOptions,
        client: u32,
    ) -> KeyRotation {
        let groups = u64::from(options.group_count());
        let ClientGroup { number: first, members } = ClientGroup::for_client(options, client);
        let (group, members) = (u64::from(first), members.len() as u64);
        let (n_ordinary, n_lasting) = (u64::from(options.keys_at_once), u64::from(long_lived.keys));
        let operations = u64::from(options.ops_per_key) * (n_ordinary + n_lasting);
        let lifetime = operations.div_ceil(members);
        let shift =
            SeekableRng::new(options.seed, "register.rotation", first).sample_at(0, lifetime);
        let ordinary = (0..n_ordinary).map(|number| KeySlot {
            index: number,
            n_slots: n_ordinary,
            stagger: (shift + number * lifetime / n_ordinary) % lifetime,
            lifetime,
            prefix: 'k',
        });
        let long_lived = (0..n_lasting).map(|number| KeySlot {
            index: number,
            n_slots: n_lasting,
            stagger: 0,
            lifetime: lifetime * long_lived.lifetime_factor,
            prefix: 's',
        });
        KeyRotation { group, n_groups: groups, slots: ordinary.chain(long_lived).collect() }
    }

    /// Returns the group's index, which also selects its random stream.
    pub(crate) fn group_index(&self) -> u32 {
        u32::try_from(self.group).expect("there are fewer groups than clients")
    }

    /// Returns the numeric ID of the key in `slot` at the time of a client's operation
    /// `sequence_number`. IDs are unique among keys with the same name prefix, even across client
    /// groups.
    pub(crate) fn key_id_at(&self, slot: usize, sequence_number: u64) -> u64 {
        let KeySlot { index: number, n_slots: of, stagger: ahead, lifetime: life, .. } =
            self.slots[slot];
        let generation = (sequence_number + ahead) / life;
        (generation * self.n_groups + self.group) * of + number
    }

    /// Returns the name of a key: the slot's prefix followed by `key_id`.
    pub(crate) fn format_key_name(&self, slot: usize, key_id: u64) -> String {
        format!("{}{key_id}", self.slots[slot].prefix)
    }
}
