//! Rotates the keys that each group of clients works on.
//!
//! A group consists of consecutively numbered clients, which talk to different nodes. Each group
//! uses a few keys at once and replaces them one at a time. If all were replaced together, a
//! periodic fault would always hit keys of the same age.
//!
//! **Long-lived keys** stay for a whole fault phase. A fault and its timeouts outlast an ordinary
//! key, so data lost in the fault would often be on a key that is no longer read.

use std::ops::Range;

use crate::chance::Draws;
use crate::options::Options;

/// The schedule by which one client group replaces its keys.
#[derive(Debug, Clone)]
pub(crate) struct Rotation {
    /// Index of the client group.
    group: u64,
    groups: u64,
    places: Vec<Place>,
}

/// A position in the rotation that holds one key at a time.
#[derive(Debug, Clone)]
struct Place {
    /// Index among the group's slots with the same key lifetime.
    number: u64,
    /// Number of slots in the group with this key lifetime.
    of: u64,
    /// Phase offset in counts, which staggers key replacement.
    ahead: u64,
    /// Lifetime of a key, in operation counts of one client.
    life: u64,
    /// First character of the key names.
    prefix: char,
}

/// The settings for keys that live longer than ordinary ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Lasting {
    /// Number of long-lived keys that a group uses at once.
    pub(crate) keys: u32,
    /// Lifetime as a multiple of an ordinary key's lifetime.
    pub(crate) lives: u64,
}

/// Consecutively numbered clients that share keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Group {
    /// Index of the group, from 0.
    pub(crate) number: u32,
    /// Indexes of the clients in the group.
    pub(crate) members: Range<u32>,
}

impl Group {
    /// Returns the group that `client` belongs to.
    pub(crate) fn of(options: &Options, client: u32) -> Group {
        let (clients, groups) = (u64::from(options.clients), u64::from(options.groups()));
        let group = |client: u32| u64::from(client) * groups / clients;
        let number = group(client);
        let first = (0..client).rev().take_while(|other| group(*other) == number).last();
        let behind = (client..options.clients).find(|other| group(*other) != number);
        Group {
            number: u32::try_from(number).expect("there are fewer groups than clients"),
            members: first.unwrap_or(client)..behind.unwrap_or(options.clients),
        }
    }
}

impl Rotation {
    /// Returns the number of keys that the group uses at once.
    pub(crate) fn places(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn new(options: &Options, lasting: Lasting, client: u32) -> Rotation {
        let groups = u64::from(options.groups());
        let Group { number: first, members } = Group::of(options, client);
        let (group, members) = (u64::from(first), members.len() as u64);
        let (n_ordinary, n_lasting) = (u64::from(options.keys_at_once), u64::from(lasting.keys));
        let operations = u64::from(options.ops_per_key) * (n_ordinary + n_lasting);
        let life = operations.div_ceil(members);
        let shift = Draws::new(options.seed, "register.rotation", first).below(0, life);
        let ordinary = (0..n_ordinary).map(|number| Place {
            number,
            of: n_ordinary,
            ahead: (shift + number * life / n_ordinary) % life,
            life,
            prefix: 'k',
        });
        let lasting = (0..n_lasting).map(|number| Place {
            number,
            of: n_lasting,
            ahead: 0,
            life: life * lasting.lives,
            prefix: 's',
        });
        Rotation { group, groups, places: ordinary.chain(lasting).collect() }
    }

    /// Returns the group's index, which also selects its random stream.
    pub(crate) fn number(&self) -> u32 {
        u32::try_from(self.group).expect("there are fewer groups than clients")
    }

    /// Returns the number of the key in `slot` at `count`. For a given prefix, each number belongs
    /// to one slot of one group.
    pub(crate) fn key_number(&self, place: usize, count: u64) -> u64 {
        let Place { number, of, ahead, life, .. } = self.places[place];
        let generation = (count + ahead) / life;
        (generation * self.groups + self.group) * of + number
    }

    /// Returns the name of key `number` in `slot`.
    pub(crate) fn key_name(&self, place: usize, number: u64) -> String {
        format!("{}{number}", self.places[place].prefix)
    }
}
