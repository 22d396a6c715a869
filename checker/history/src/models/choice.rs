//! Lists the built-in models by name.

use std::num::NonZeroU8;

use super::RegisterGuarantees;
use super::semaphores::{self, semaphore_aliases};
use crate::History;
use crate::operation::OpFunction;

/// One of the built-in models that a history can be checked against.
///
/// `Register` through `Mutex`, and `PlainCounter`, use a linearizability search. Most others are
/// checked as [`invariants`](crate::invariants).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum ModelChoice {
    /// A read/write register ([`RegisterModel`]).
    #[default]
    Register,
    /// A register with compare-and-set ([`CasRegisterModel`]).
    CasRegister,
    /// A key-value store with multi-key transactions ([`KvModel`]).
    Kv,
    /// A linearizable counter ([`CounterModel`]).
    Counter,
    /// A linearizable set ([`SetModel`]).
    Set,
    /// A linearizable FIFO queue ([`QueueModel`]).
    Queue,
    /// A lock that any client may release ([`MutexModel`]).
    Mutex,
    /// A queue that delivers each element once, in any order.
    UnorderedQueue,
    /// A queue with at-least-once delivery: no losses, but duplicates are allowed.
    TotalQueue,
    /// An id generator that never issues the same id twice.
    UniqueIds,
    /// A set whose final read must contain every acknowledged element. Earlier reads may be stale.
    TolerantSet,
    /// Jepsen's long-fork test: readers must not disagree on the order of writes to different keys.
    LongFork,
    /// Accounts with a constant total and no negative balances.
    Bank,
    /// Like [`Bank`](ModelChoice::Bank), but negative balances are allowed.
    OverdraftBank,
    /// A Kafka-style log, whose messages consumers read in offset order.
    Log,
    /// A queue that delivers each element once, in FIFO order.
    OrderedQueue,
    /// A lock that one client holds at a time, and whose lease may expire.
    Lock,
    /// A lock that only its owner may release.
    OwnerLock,
    /// An [`OwnerLock`](ModelChoice::OwnerLock) that its owner may acquire again.
    ReentrantLock,
    /// An [`OwnerLock`](ModelChoice::OwnerLock) that gives each new owner a larger fencing token.
    FencedLock,
    /// A [`FencedLock`](ModelChoice::FencedLock) that its owner may acquire again.
    ReentrantFencedLock,
    /// A semaphore with this many permits; `None` if the capacity is unspecified.
    Semaphore(Option<NonZeroU8>),
    /// A linearizable counter that checks only reads. Unlike `Counter`, it ignores the value that
    /// an `add` returns.
    PlainCounter,
    /// A counter whose final reads must be correct, while earlier reads may be stale.
    TolerantCounter,
    /// A set in which elements may appear late, but must not be lost once read.
    SetFull,
    /// Accounts with deposits and withdrawals. No account may be overdrawn.
    Ledger,
    /// A table in which upserts of the same record must not create duplicates.
    Upsert,
    /// A register with guarantees that are weaker than linearizability.
    WeakRegister(RegisterGuarantees),
}

impl ModelChoice {
    /// Every built-in model except the weak registers. The semaphore is listed once, as
    /// `Semaphore(None)`.
    pub const ALL: [ModelChoice; 27] = [
        ModelChoice::Register,
        ModelChoice::CasRegister,
        ModelChoice::Kv,
        ModelChoice::Counter,
        ModelChoice::Set,
        ModelChoice::Queue,
        ModelChoice::Mutex,
        ModelChoice::UnorderedQueue,
        ModelChoice::TotalQueue,
        ModelChoice::UniqueIds,
        ModelChoice::TolerantSet,
        ModelChoice::LongFork,
        ModelChoice::Bank,
        ModelChoice::OverdraftBank,
        ModelChoice::Log,
        ModelChoice::OrderedQueue,
        ModelChoice::Lock,
        ModelChoice::OwnerLock,
        ModelChoice::ReentrantLock,
        ModelChoice::FencedLock,
        ModelChoice::ReentrantFencedLock,
        ModelChoice::Semaphore(None),
        ModelChoice::PlainCounter,
        ModelChoice::TolerantCounter,
        ModelChoice::SetFull,
        ModelChoice::Ledger,
        ModelChoice::Upsert,
    ];

    /// Returns the name that `--model` accepts.
    pub fn name(self) -> &'static str {
        match self {
            ModelChoice::Register => "register",
            ModelChoice::CasRegister => "cas-register",
            ModelChoice::Kv => "kv",
            ModelChoice::Counter => "counter",
            ModelChoice::Set => "set",
            ModelChoice::Queue => "queue",
            ModelChoice::Mutex => "mutex",
            ModelChoice::UnorderedQueue => "unordered-queue",
            ModelChoice::TotalQueue => "total-queue",
            ModelChoice::UniqueIds => "unique-ids",
            ModelChoice::TolerantSet => "tolerant-set",
            ModelChoice::LongFork => "long-fork",
            ModelChoice::Bank => "bank",
            ModelChoice::OverdraftBank => "overdraft-bank",
            ModelChoice::Log => "log",
            ModelChoice::OrderedQueue => "ordered-queue",
            ModelChoice::Lock => "lock",
            ModelChoice::OwnerLock => "owner-lock",
            ModelChoice::ReentrantLock => "reentrant-lock",
            ModelChoice::FencedLock => "fenced-lock",
            ModelChoice::ReentrantFencedLock => "reentrant-fenced-lock",
            ModelChoice::Semaphore(permits) => semaphores::semaphore_model_name(permits),
            ModelChoice::PlainCounter => "plain-counter",
            ModelChoice::TolerantCounter => "tolerant-counter",
            ModelChoice::SetFull => "set-full",
            ModelChoice::Ledger => "ledger",
            ModelChoice::Upsert => "upsert",
            ModelChoice::WeakRegister(guarantees) => guarantees.name(),
        }
    }

    /// Returns the model's names in Jepsen, Maelstrom, Knossos, Elle and elle-cli. For a semaphore
    /// this includes a name for each capacity.
    pub fn aliases(self) -> &'static [&'static str] {
        match self {
            ModelChoice::CasRegister => &["linearizable-register"],
            ModelChoice::Kv => &[
                "multi-register",
                "rw-register",
                "list-append",
                "lin-kv",
                "txn-list-append",
                "txn-rw-register",
            ],
            ModelChoice::Queue => &["fifo-queue"],
            ModelChoice::Log => &["kafka"],
            ModelChoice::OwnerLock => &["owner-mutex", "owner-aware-mutex"],
            ModelChoice::ReentrantLock => &["reentrant-mutex"],
            ModelChoice::FencedLock => &["fenced-mutex"],
            ModelChoice::ReentrantFencedLock => &["reentrant-fenced-mutex"],
            ModelChoice::Semaphore(None) => semaphore_aliases(),
            ModelChoice::TolerantCounter => &["pn-counter", "g-counter"],
            ModelChoice::SetFull => &["g-set", "broadcast"],
            _ => &[],
        }
    }

    /// Returns the noun that messages use for one object, such as `register` or `lock`.
    pub fn object_noun(self) -> &'static str {
        match self {
            ModelChoice::Register | ModelChoice::CasRegister | ModelChoice::WeakRegister(_) => {
                "register"
            }
            ModelChoice::Kv | ModelChoice::LongFork => "store",
            ModelChoice::Counter | ModelChoice::PlainCounter | ModelChoice::TolerantCounter => {
                "counter"
            }
            ModelChoice::Set | ModelChoice::TolerantSet | ModelChoice::SetFull => "set",
            ModelChoice::Queue
            | ModelChoice::UnorderedQueue
            | ModelChoice::TotalQueue
            | ModelChoice::OrderedQueue => "queue",
            ModelChoice::Mutex
            | ModelChoice::Lock
            | ModelChoice::OwnerLock
            | ModelChoice::ReentrantLock
            | ModelChoice::FencedLock
            | ModelChoice::ReentrantFencedLock => "lock",
            ModelChoice::Semaphore(_) => "semaphore",
            ModelChoice::UniqueIds => "id generator",
            ModelChoice::Bank | ModelChoice::OverdraftBank => "bank",
            ModelChoice::Log => "log",
            ModelChoice::Ledger => "ledger",
            ModelChoice::Upsert => "table",
        }
    }

    /// Returns help text that lists the model's operations, such as `read, write, cas`, and for
    /// some models the guarantee.
    pub fn describe_operations(self) -> &'static str {
        match self {
            ModelChoice::Register => "read, write",
            ModelChoice::CasRegister | ModelChoice::WeakRegister(_) => "read, write, cas",
            ModelChoice::Kv => "read, write, cas, txn of reads and writes",
            ModelChoice::Counter => "add, inc, dec, read",
            ModelChoice::Set => "add, remove, contains, read",
            ModelChoice::Queue => "enqueue, dequeue",
            ModelChoice::Mutex => "acquire, release",
            ModelChoice::UnorderedQueue => {
                "enqueue, dequeue, drain; each element is dequeued once, in any order"
            }
            ModelChoice::TotalQueue => {
                "enqueue, dequeue, drain; no element is lost, duplicates are allowed"
            }
            ModelChoice::UniqueIds => "generate",
            ModelChoice::TolerantSet => {
                "add, read; the last read must contain every acknowledged element"
            }
            ModelChoice::LongFork => "txn; each transaction is either a single write or read-only",
            ModelChoice::Bank => "transfer, read; no balance may be negative",
            ModelChoice::OverdraftBank => "transfer, read",
            ModelChoice::OrderedQueue => {
                "enqueue, dequeue, drain; each element is dequeued once, in order"
            }
            ModelChoice::Lock => "acquire, release; one holder at a time, but the lock may expire",
            ModelChoice::Log => "send, poll, txn, assign, subscribe; messages with offsets",
            ModelChoice::OwnerLock => "acquire, release; only the owner may release the lock",
            ModelChoice::ReentrantLock => "acquire, release; the owner may acquire the lock again",
            ModelChoice::FencedLock => {
                "acquire, release; each new owner gets a larger fencing token"
            }
            ModelChoice::ReentrantFencedLock => {
                "acquire, release; a fenced lock that its owner may acquire again"
            }
            ModelChoice::Semaphore(_) => {
                "acquire, release; semaphore-2 has 2 permits, semaphore-3 has 3"
            }
            ModelChoice::PlainCounter => {
                "add, inc, dec, read; the value that an update returns is not checked"
            }
            ModelChoice::TolerantCounter => {
                "add, inc, dec, read; only the final reads must be correct"
            }
            ModelChoice::SetFull => {
                "add, read; elements may appear late, but must not disappear once seen"
            }
            ModelChoice::Ledger => "transfer of [account, amount]; no account may be overdrawn",
            ModelChoice::Upsert => "upsert, read; no record may be created twice",
        }
    }

    /// Looks up a model by name or alias.
    pub fn from_name(name: &str) -> Option<ModelChoice> {
        let is_named =
            |choice: &ModelChoice| choice.name() == name || choice.aliases().contains(&name);
        semaphores::parse_semaphore_name(name)
            .or_else(|| ModelChoice::ALL.into_iter().find(is_named))
            .or_else(|| RegisterGuarantees::from_name(name).map(ModelChoice::WeakRegister))
    }

    /// Returns the guarantees of a register that need not be linearizable.
    pub fn register_guarantees(self) -> Option<RegisterGuarantees> {
        let ModelChoice::WeakRegister(guarantees) = self else { return None };
        Some(guarantees)
    }

    /// Returns whether the model treats each key as an independent, linearizable register.
    pub fn is_register(self) -> bool {
        matches!(self, ModelChoice::Register | ModelChoice::CasRegister)
    }

    /// Returns the model that the history's header declares, directly or through its workload name.
    pub fn from_header(history: &History) -> Option<ModelChoice> {
        let header = history.header.as_ref()?;
        let model = header.settings.model.as_deref();
        let promised = header
            .settings
            .promises
            .as_deref()
            .filter(|it| RegisterGuarantees::from_name(it).is_some());
        let named = ModelChoice::from_name(promised.or(model).unwrap_or(&header.workload))?;
        // Squall's register workload may also use compare-and-set.
        let has_cas = || history.operations.iter().any(|operation| operation.f == OpFunction::Cas);
        Some(match named {
            ModelChoice::Register if has_cas() => ModelChoice::CasRegister,
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_and_alias_resolves_to_its_model() {
        for choice in ModelChoice::ALL {
            for name in choice.aliases().iter().chain(&[choice.name()]) {
                let named = ModelChoice::from_name(name);
                let is_semaphore = matches!(named, Some(ModelChoice::Semaphore(Some(_))));
                assert!(named == Some(choice) || is_semaphore, "{name}");
            }
        }
        let two = ModelChoice::from_name("semaphore-2").unwrap();
        assert_eq!(two.name(), "semaphore-2");
        assert_eq!(ModelChoice::from_name("semaphore-0"), None);
        assert_eq!(ModelChoice::from_name("list-append"), Some(ModelChoice::Kv));
        assert_eq!(ModelChoice::from_name("stack"), None);
    }
}
