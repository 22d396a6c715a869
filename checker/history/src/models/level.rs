//! Defines the isolation levels, their names and which levels imply which.

use std::fmt;
use std::str::FromStr;

/// What concurrent transactions may observe of each other.
///
/// Up to [`Isolation::Serializable`], later variants are stronger, except that
/// [`Isolation::RepeatableRead`] differs from it only for predicate reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Isolation {
    /// The writes of two transactions are not interleaved (Adya's PL-1).
    ReadUncommitted,
    /// No transaction observes an aborted or intermediate write (Adya's PL-2).
    ReadCommitted,
    /// Like read committed, but once a transaction has observed one write of another transaction,
    /// its later reads see all of that transaction's writes. Biswas and Enea call this "read
    /// committed".
    MonotonicReadCommitted,
    /// A transaction observes either all or none of another transaction's writes.
    ReadAtomic,
    /// Read atomic, and visibility is transitive: a transaction that sees another also sees
    /// everything that the other saw. Combined with [`OrderConstraint::Session`], this is causal
    /// consistency.
    Causal,
    /// Every transaction observes a prefix of one common commit order.
    Prefix,
    /// Prefix consistency, and two concurrent transactions never write the same key.
    SnapshotIsolation,
    /// No value that a transaction has read changes before it completes (Adya's PL-2.99).
    RepeatableRead,
    /// The history is equivalent to running the transactions one at a time (Adya's PL-3).
    Serializable,
    /// Each statement reads from a snapshot of its own, and a write replaces the latest version of
    /// a row. This is READ COMMITTED in PostgreSQL and InnoDB. It lies between read committed and
    /// snapshot isolation, and is decided only for SQL histories.
    StatementSnapshot,
}

impl Isolation {
    /// The variants that the checker can tell apart, weakest first.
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

    /// Returns the short name, such as `si`.
    pub fn name(self) -> &'static str {
        self.accepted_names()[0]
    }

    /// Returns the full name, such as `snapshot isolation`.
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
            Isolation::StatementSnapshot => "statement-level snapshots",
        }
    }

    /// Returns all accepted names, the short name first.
    fn accepted_names(self) -> &'static [&'static str] {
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
            Isolation::StatementSnapshot => &["statement", "statement-level-snapshots"],
        }
    }

    /// Maps repeatable read to serializable, since the checker cannot tell them apart. Returns all
    /// other levels unchanged.
    pub(super) fn canonical(self) -> Isolation {
        match self {
            Isolation::RepeatableRead => Isolation::Serializable,
            other => other,
        }
    }
}

/// Display name of the level that is causal consistency minus the session guarantees. The
/// literature has no name for it, so it is named after its transitive visibility axiom (Cerone,
/// Bernardi and Gotsman 2015).
const TRANSITIVE: &str = "transitive";

/// The session or real-time order that a level requires in addition to its isolation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OrderConstraint {
    /// Neither session nor real-time order is required.
    Free,
    /// A transaction follows all earlier transactions of its client.
    Session,
    /// A transaction follows all transactions that completed before it was invoked.
    RealTime,
}

impl OrderConstraint {
    /// All order constraints, weakest first.
    pub const ALL: [OrderConstraint; 3] =
        [OrderConstraint::Free, OrderConstraint::Session, OrderConstraint::RealTime];
}

/// An isolation level combined with an order constraint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IsolationLevel {
    /// What concurrent transactions may observe of each other.
    pub isolation: Isolation,
    /// The session or real-time order that must also hold.
    pub order: OrderConstraint,
}

impl IsolationLevel {
    /// Strict serializability, the strongest level: transactions appear to run one at a time, in
    /// real-time order.
    pub const STRICT_SERIALIZABLE: IsolationLevel =
        IsolationLevel { isolation: Isolation::Serializable, order: OrderConstraint::RealTime };

    /// Read committed, without session or real-time order. Violating it counts as a bug even if the
    /// database claims no isolation level.
    pub const READ_COMMITTED: IsolationLevel =
        IsolationLevel { isolation: Isolation::ReadCommitted, order: OrderConstraint::Free };

    /// Returns every level of transactions on keys, weakest first.
    pub fn all() -> impl Iterator<Item = IsolationLevel> {
        let isolations = Isolation::DISTINCT[..7]
            .iter()
            .copied()
            .chain([Isolation::RepeatableRead, Isolation::Serializable]);
        isolations.flat_map(|isolation| {
            OrderConstraint::ALL.map(|order| IsolationLevel { isolation, order })
        })
    }

    /// Returns whether every history that satisfies this level also satisfies `other`.
    pub fn implies(self, other: IsolationLevel) -> bool {
        let is_stronger = match (self.isolation, other.isolation) {
            (Isolation::StatementSnapshot, Isolation::StatementSnapshot) => true,
            (Isolation::StatementSnapshot, other) => other <= Isolation::ReadCommitted,
            (own, Isolation::StatementSnapshot) => own >= Isolation::SnapshotIsolation,
            (own, other) => own.canonical() >= other.canonical(),
        };
        is_stronger && self.order >= other.order
    }

    /// Like [`IsolationLevel::implies`], for histories with predicates. Repeatable read allows
    /// phantoms there, so it implies only read committed.
    pub fn implies_with_predicates(self, other: IsolationLevel) -> bool {
        let excludes_phantoms = self.isolation != Isolation::RepeatableRead
            || other.isolation == Isolation::RepeatableRead
            || other.isolation <= Isolation::ReadCommitted;
        excludes_phantoms && self.implies(other)
    }

    /// Returns the full name, such as `snapshot isolation with real-time order`.
    pub fn title(self) -> String {
        let title = self.isolation.title();
        match (self.isolation, self.order) {
            (Isolation::Causal, OrderConstraint::Free) => "transitive visibility".to_owned(),
            (Isolation::Causal, OrderConstraint::Session) => title.to_owned(),
            (_, OrderConstraint::Free) => title.to_owned(),
            (_, OrderConstraint::Session) => format!("{title} with session order"),
            (Isolation::Serializable, OrderConstraint::RealTime) => format!("strictly {title}"),
            (_, OrderConstraint::RealTime) => format!("{title} with real-time order"),
        }
    }
}

impl fmt::Display for IsolationLevel {
    /// Writes the short name, such as `strong-ser`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.isolation, self.order) {
            (Isolation::Causal, OrderConstraint::Free) => return f.write_str(TRANSITIVE),
            (Isolation::Causal, OrderConstraint::Session) => {
                return f.write_str(self.isolation.name());
            }
            _ => {}
        }
        let order = match self.order {
            OrderConstraint::Free => "",
            OrderConstraint::Session => "session-",
            OrderConstraint::RealTime => "strong-",
        };
        write!(f, "{order}{}", self.isolation.name())
    }
}

/// The error for a name that is not a checkable isolation level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` {why}")]
pub struct UnknownLevel {
    name: String,
    why: &'static str,
}

impl UnknownLevel {
    /// Creates the error for the user's `input`, whose normalised form is `normalized`.
    fn new(input: &str, normalized: &str) -> UnknownLevel {
        let why = match normalized {
            "read-your-writes" | "ryw" => {
                "cannot be checked on its own; use `session-ra`, the weakest level that includes \
                 it"
            }
            "monotonic-reads" | "monotonic-writes" | "writes-follow-reads" | "pram" => {
                "cannot be checked on its own; use `causal`, the weakest level that includes it"
            }
            _ => {
                "is not an isolation level; use pl-1, pl-2, rc, ra, causal, prefix, si, rr, \
                 ser or statement, optionally with the prefix `session-` or `strong-`"
            }
        };
        UnknownLevel { name: input.to_owned(), why }
    }
}

impl FromStr for IsolationLevel {
    type Err = UnknownLevel;

    /// Parses a level name such as `si`, `session-si`, `strict-serializable` or `sequential`.
    fn from_str(text: &str) -> Result<IsolationLevel, UnknownLevel> {
        let name = text.trim().to_lowercase().replace(['_', ' '], "-");
        let canonical = match name.as_str() {
            "linearizable" | "linearizability" | "pl-ss" => "strong-ser",
            "sequential" | "sequential-consistency" => "session-ser",
            "causal" | "causal-consistency" | "cc" => "session-causal",
            TRANSITIVE | "transitive-visibility" => {
                return Ok(IsolationLevel {
                    isolation: Isolation::Causal,
                    order: OrderConstraint::Free,
                });
            }
            other => other,
        };
        let forms = [
            ("strong-session-", OrderConstraint::Session),
            ("session-", OrderConstraint::Session),
            ("strong-", OrderConstraint::RealTime),
            ("strict-", OrderConstraint::RealTime),
            ("strictly-", OrderConstraint::RealTime),
            ("", OrderConstraint::Free),
        ];
        let find_isolation = |name: &str| {
            let mut isolations = Isolation::DISTINCT
                .into_iter()
                .chain([Isolation::RepeatableRead, Isolation::StatementSnapshot]);
            isolations.find(|isolation| isolation.accepted_names().contains(&name))
        };
        forms
            .into_iter()
            .find_map(|(prefix, order)| {
                let isolation = find_isolation(canonical.strip_prefix(prefix)?)?;
                Some(IsolationLevel { isolation, order })
            })
            .ok_or_else(|| UnknownLevel::new(text, &name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_name_round_trips() {
        assert_eq!(IsolationLevel::all().count(), 27);
        for level in IsolationLevel::all() {
            assert_eq!(level.to_string().parse(), Ok(level));
            assert!(level.implies(level));
            assert!(IsolationLevel::STRICT_SERIALIZABLE.implies(level));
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
            assert_eq!(name.parse::<IsolationLevel>().unwrap().to_string(), short);
        }
        assert!(
            "eventual".parse::<IsolationLevel>().unwrap_err().to_string().contains("`eventual`")
        );
        for guarantee in ["read-your-writes", "Monotonic Reads", "writes_follow_reads"] {
            let error = guarantee.parse::<IsolationLevel>().unwrap_err().to_string();
            assert!(error.contains(", the weakest level that includes it"), "{error}");
        }
    }

    #[test]
    fn causal_consistency_includes_session_order() {
        let [causal, transitive, ser, sequential]: [IsolationLevel; 4] =
            ["causal", "transitive", "ser", "sequential"].map(|name| name.parse().unwrap());
        assert_eq!(causal.order, OrderConstraint::Session);
        assert!(causal.implies(transitive) && !transitive.implies(causal));
        // Serializability without session order does not imply causal consistency.
        assert!(!ser.implies(causal) && sequential.implies(causal));
    }
}
