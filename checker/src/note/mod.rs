//! Every remark that can accompany a verdict without changing it.
//!
//! A note never reports something bad about the store, unless it is [`Note::Excused`].

mod excuse;
mod gap;
mod wording;

use serde::{Serialize, Serializer};

pub use self::excuse::{Excuse, ExcuseKind, ExcuseReason};
pub use self::gap::EvidenceGap;
use crate::model::ModelChoice;

/// A remark on a verdict. It is displayed as one sentence, in lower case and without a full stop.
/// Text from the user or the store must already be printable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note {
    /// Something bad was seen, and does not count.
    Excused {
        /// Says what was seen.
        observation: String,
        /// Why it is no violation.
        excuse: Excuse,
    },

    // The limits of what was tested.
    /// The run lacks some evidence that a verdict does not need.
    Gap(EvidenceGap),
    /// This machine could not inject some faults.
    FaultsNotTested {
        /// The kinds of fault.
        kinds: Vec<String>,
        /// Says what the machine lacks.
        reason: String,
    },
    /// The store did not serve a workload that the user had not named.
    SkippedWorkload {
        /// Its name.
        workload: String,
        /// The store's response.
        reason: String,
    },
    /// The names of all skipped workloads.
    SkippedWorkloads(Vec<String>),
    /// Says how a node's reads of the clock escape clock faults.
    ClockBypassed(String),
    /// Says which assertions the run did not test or record.
    AssertionCoverage(String),
    /// Says which events of change feeds were checked.
    FeedCoverage(String),
    /// No operation observed some keys of a file.
    UnobservedKeys {
        /// Their number.
        n_unobserved: usize,
        /// The number of all keys with operations.
        n_used: usize,
    },
    /// No operation of a file succeeded during a fault.
    UnservedFault {
        /// The fault's function.
        name: String,
        /// The line on which it starts.
        line: u64,
    },
    /// The file lacks invocation or completion times.
    NoRealTime,
    /// This many operations of a file have the same time.
    SimultaneousRows(usize),

    /// The run wrote traces, but the check has only the history.
    TracesMissing,
    /// The nodes may still have been writing their traces.
    TracesUnsettled,
    /// Says which events of the traces were not compared.
    TraceCoverage(String),
    /// The user interrupted the check.
    CheckInterrupted,
    /// The check used up its time budget, which is given as the user would type it.
    BudgetReached(String),
    /// The client program crashed, as often as this phrase says.
    ClientCrashes(String),

    // How the input was understood.
    /// Says what the reader of a file ignored or assumed.
    Import(String),
    /// Says what the verdict is in another reading of the file.
    OtherReading(String),
    /// No one model fits all keys, so each was checked against one of these.
    ModelForEachKey(Vec<ModelChoice>),
    /// The last line of the file is truncated.
    CutLine {
        /// Its number.
        line: u64,
        /// Its length.
        bytes: usize,
        /// Whether the file has nothing else.
        is_only_line: bool,
    },
    /// This many completions have no client number.
    UnmatchedCompletions(usize),
    /// At equal times, each client's operations were kept in order.
    ClientOrderKept,
    /// The result of each add or enqueue was taken for its element.
    ResultsAsElements,
    /// The registers were checked with this `--init` option.
    InferredInitialValue(String),
    /// These errors were taken for unknown outcomes.
    IndeterminateErrors(Vec<String>),
    /// A model program lets the failed operation on this line change the state.
    FailedOperationHasEffect(u64),
    /// Says what the clients found out about the store in the opening exchange.
    ClientDiscovery(String),

    // Facts that help to read the verdict.
    /// Says when the online checker detected the violation that stopped the run.
    StoppedAtViolation(String),
    /// The online checker stopped the run for a violation that rests on a guess.
    StoppedOnGuess,
    /// The counts of a violation omit successful operations whose outcomes are guesses.
    GuessesLeftOut {
        /// Their number.
        n_operations: usize,
        /// The commonest of their responses.
        example: String,
    },
    /// The run had these kinds of fault, which the store does not claim to survive.
    UntoleratedFaults(Vec<String>),
    /// A heal made the run longer than planned.
    SlowHeal {
        /// The fault's name.
        fault: String,
        /// The duration of its heal.
        took_ns: u64,
    },
    /// A node waits for deadlines that clock faults do not shift.
    UnmovedDeadline {
        /// The node's name.
        node: String,
        /// The system call.
        call: String,
    },
    /// A node without a sandbox wrote outside its directory.
    OutsideWrite {
        /// The node's name.
        node: String,
        /// The file.
        path: String,
    },
    /// Says which keys the servers dropped by design.
    KeysDropped(String),
    /// The violation disappears without the listings.
    OnlyListingsAreWrong,
    /// The violation was found under stricter disk rules than the store declares.
    StrictDiskRules,
    /// Says which temporary files a power failure cleared.
    LostTemporaryFiles(String),
    /// Says which service each node is, which mounts it has, or which program serves clients.
    Layout(String),
}

impl Note {
    /// Creates the note that `observation` is no violation.
    pub fn excused(observation: impl Into<String>, excuse: Excuse) -> Note {
        Note::Excused { observation: observation.into(), excuse }
    }
}

impl Serialize for Note {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
