//! The isolation levels: their names, and which of them promises more than which.

use std::fmt;
use std::str::FromStr;

/// What transactions may see of each other.
///
/// Later ones promise more, [`Isolation::RepeatableRead`] apart: it differs from
/// [`Isolation::Serializable`] only where a read asks for "all rows that …", which no history here
/// has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Isolation {
    /// Writes of two transactions are not mixed up (Adya's PL-1).
    ReadUncommitted,
    /// Nobody sees a write that was undone, or the first of two writes (Adya's PL-2).
    ReadCommitted,
    /// And a transaction that saw one write of another one misses none of its writes later on
    /// ("read committed" of Biswas and Enea).
    MonotonicReadCommitted,
    /// Either all writes of a transaction are seen or none.
    ReadAtomic,
    /// And whatever that transaction had seen itself. Causal consistency is this with
    /// [`Order::Session`]: what a client did before is one of the causes.
    Causal,
    /// And all transactions agree on the order in which the others happened.
    Prefix,
    /// And of two transactions at the same time only one may write a key.
    SnapshotIsolation,
    /// Nothing that was read changes before the reader ends (Adya's PL-2.99).
    RepeatableRead,
    /// Everything is as if one transaction ran after the other (Adya's PL-3).
    Serializable,
}

impl Isolation {
    /// Those that differ from each other, the weakest first.
    pub const DISTINCT: [Isolation; 8] = [
        Isolation::ReadUncommitted,
        Isolation::ReadCommitted,
        Isolation::MonotonicReadCommitted,
        Isolation::ReadAtomic,
        Isolation::Causal,
        Isolation::Prefix,
        Isolation::SnapshotIsolation,
        Isolation::Serializable,
    ];

    /// The usual short name: `si`.
    pub fn name(self) -> &'static str {
        self.names()[0]
    }

    /// What a person calls it: `snapshot isolation`.
    pub fn title(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "read uncommitted",
            Isolation::ReadCommitted => "read committed",
            Isolation::MonotonicReadCommitted => "monotonic read committed",
            Isolation::ReadAtomic => "read atomic",
            Isolation::Causal => "causal consistency",
            Isolation::Prefix => "prefix consistency",
            Isolation::SnapshotIsolation => "snapshot isolation",
            Isolation::RepeatableRead => "repeatable read",
            Isolation::Serializable => "serializable",
        }
    }

    /// Every name that is understood, the short one first.
    fn names(self) -> &'static [&'static str] {
        match self {
            Isolation::ReadUncommitted => &["pl-1", "read-uncommitted", "ru"],
            Isolation::ReadCommitted => &["pl-2", "read-committed"],
            Isolation::MonotonicReadCommitted => &["rc", "monotonic-read-committed"],
            Isolation::ReadAtomic => &["ra", "read-atomic"],
            Isolation::Causal => &["causal", "causal-consistency", "cc"],
            Isolation::Prefix => &["prefix", "prefix-consistency", "consistent-prefix"],
            Isolation::SnapshotIsolation => &["si", "snapshot-isolation", "snapshot", "pl-si"],
            Isolation::RepeatableRead => &["rr", "repeatable-read", "pl-2.99"],
            Isolation::Serializable => &["ser", "serializable", "serializability", "pl-3"],
        }
    }

    /// The one whose answer is this one's as well.
    pub(super) fn distinct(self) -> Isolation {
        match self {
            Isolation::RepeatableRead => Isolation::Serializable,
            other => other,
        }
    }
}

/// Causal consistency without the order of each client. The literature has no name for it, but one
/// for the rule that makes it: transitive visibility (Cerone, Bernardi and Gotsman 2015).
const TRANSITIVE: &str = "transitive";

/// Which order outside of the transactions must hold, too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Order {
    /// None.
    Free,
    /// A client sees what it did and saw before.
    Session,
    /// Who begins after another one ended sees what that one did.
    RealTime,
}

impl Order {
    /// All of them, the weakest first.
    pub const ALL: [Order; 3] = [Order::Free, Order::Session, Order::RealTime];
}

/// An isolation level with the order that it keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level {
    /// What transactions may see of each other.
    pub isolation: Isolation,
    /// Which order must hold, too.
    pub order: Order,
}

impl Level {
    /// What one register or one store with a lock around it gives.
    pub const STRICT_SERIALIZABLE: Level =
        Level { isolation: Isolation::Serializable, order: Order::RealTime };

    /// What everybody calls an error in a database, whatever it promises.
    pub const READ_COMMITTED: Level =
        Level { isolation: Isolation::ReadCommitted, order: Order::Free };

    /// Every level, the weakest first.
    pub fn all() -> impl Iterator<Item = Level> {
        let isolations = Isolation::DISTINCT[..7]
            .iter()
            .copied()
            .chain([Isolation::RepeatableRead, Isolation::Serializable]);
        isolations.flat_map(|isolation| Order::ALL.map(|order| Level { isolation, order }))
    }

    /// Whether every history that has this level has the other one, too.
    pub fn implies(self, other: Level) -> bool {
        self.isolation.distinct() >= other.isolation.distinct() && self.order >= other.order
    }

    /// What a person calls it: `snapshot isolation in real time`.
    pub fn title(self) -> String {
        let title = self.isolation.title();
        match (self.isolation, self.order) {
            (Isolation::Causal, Order::Free) => "transitive visibility".to_owned(),
            (Isolation::Causal, Order::Session) => title.to_owned(),
            (_, Order::Free) => title.to_owned(),
            (_, Order::Session) => format!("{title} with session order"),
            (Isolation::Serializable, Order::RealTime) => format!("strictly {title}"),
            (_, Order::RealTime) => format!("{title} with real-time order"),
        }
    }
}

impl fmt::Display for Level {
    /// The usual short name: `strong-ser`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.isolation, self.order) {
            (Isolation::Causal, Order::Free) => return f.write_str(TRANSITIVE),
            (Isolation::Causal, Order::Session) => return f.write_str(self.isolation.name()),
            _ => {}
        }
        let order = match self.order {
            Order::Free => "",
            Order::Session => "session-",
            Order::RealTime => "strong-",
        };
        write!(f, "{order}{}", self.isolation.name())
    }
}

/// A name that no level has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` {why}")]
pub struct UnknownLevel {
    name: String,
    why: &'static str,
}

impl UnknownLevel {
    /// `name` as it was typed, and as names are compared.
    fn of(typed: &str, name: &str) -> UnknownLevel {
        let why = match name {
            "read-your-writes" | "ryw" => {
                "cannot be checked on its own; use `session-ra`, the weakest level that includes \
                 it"
            }
            "monotonic-reads" | "monotonic-writes" | "writes-follow-reads" | "pram" => {
                "cannot be checked on its own; use `causal`, the weakest level that includes it"
            }
            _ => {
                "is not an isolation level; use pl-1, pl-2, rc, ra, causal, prefix, si, rr or \
                 ser, optionally with the prefix `session-` or `strong-`"
            }
        };
        UnknownLevel { name: typed.to_owned(), why }
    }
}

impl FromStr for Level {
    type Err = UnknownLevel;

    /// `si`, `snapshot-isolation`, `session-si`, `strong-si`, `strict-serializable`, `sequential`.
    fn from_str(text: &str) -> Result<Level, UnknownLevel> {
        let name = text.trim().to_lowercase().replace(['_', ' '], "-");
        let whole = match name.as_str() {
            "linearizable" | "linearizability" | "pl-ss" => "strong-ser",
            "sequential" | "sequential-consistency" => "session-ser",
            "causal" | "causal-consistency" | "cc" => "session-causal",
            TRANSITIVE | "transitive-visibility" => {
                return Ok(Level { isolation: Isolation::Causal, order: Order::Free });
            }
            other => other,
        };
        let forms = [
            ("strong-session-", Order::Session),
            ("session-", Order::Session),
            ("strong-", Order::RealTime),
            ("strict-", Order::RealTime),
            ("strictly-", Order::RealTime),
            ("", Order::Free),
        ];
        let named = |name: &str| {
            let mut isolations = Isolation::DISTINCT.into_iter().chain([Isolation::RepeatableRead]);
            isolations.find(|isolation| isolation.names().contains(&name))
        };
        forms
            .into_iter()
            .find_map(|(prefix, order)| {
                let isolation = named(whole.strip_prefix(prefix)?)?;
                Some(Level { isolation, order })
            })
            .ok_or_else(|| UnknownLevel::of(text, &name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_has_a_name_that_finds_it() {
        assert_eq!(Level::all().count(), 27);
        for level in Level::all() {
            assert_eq!(level.to_string().parse(), Ok(level));
            assert!(level.implies(level));
            assert!(Level::STRICT_SERIALIZABLE.implies(level));
        }
        for (name, short) in [
            ("Strict Serializable", "strong-ser"),
            ("strong-session-snapshot-isolation", "session-si"),
            ("repeatable_read", "rr"),
            ("PL-2.99", "rr"),
            ("read committed", "pl-2"),
            ("Sequential Consistency", "session-ser"),
            ("causal-consistency", "causal"),
            ("session-causal", "causal"),
            ("transitive visibility", "transitive"),
        ] {
            assert_eq!(name.parse::<Level>().unwrap().to_string(), short);
        }
        assert!("eventual".parse::<Level>().unwrap_err().to_string().contains("`eventual`"));
        for guarantee in ["read-your-writes", "Monotonic Reads", "writes_follow_reads"] {
            let error = guarantee.parse::<Level>().unwrap_err().to_string();
            assert!(error.contains(", the weakest level that includes it"), "{error}");
        }
    }

    #[test]
    fn the_order_of_each_client_is_part_of_causal_consistency() {
        let [causal, transitive, ser, sequential]: [Level; 4] =
            ["causal", "transitive", "ser", "sequential"].map(|name| name.parse().unwrap());
        assert_eq!(causal.order, Order::Session);
        assert!(causal.implies(transitive) && !transitive.implies(causal));
        // No order of single transactions tells what a client had seen.
        assert!(!ser.implies(causal) && sequential.implies(causal));
    }
}
