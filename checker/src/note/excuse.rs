//! The closed list of excuses for a bad observation. checker/docs/verdicts.md has a row with a test
//! for each, which `harness/tests/tidy` enforces.

use std::fmt;

use crate::transactions::IsolationLevel;

/// The only reasons for which a bad observation may leave a verdict as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::Display)]
pub enum ExcuseReason {
    /// The user's file or options allow it.
    #[strum(to_string = "the user declared it")]
    Declared,
    /// A fault or Squall itself brought it about.
    #[strum(to_string = "the test caused it")]
    CausedByTest,
    /// A correct store could leave the same records.
    #[strum(to_string = "the records cannot show it")]
    NotShown,
}

/// Why a bad observation is no violation. It is displayed as a clause that follows "as".
#[derive(Debug, Clone, PartialEq, Eq, strum::EnumDiscriminants)]
#[strum_discriminants(
    name(ExcuseKind),
    derive(strum::VariantArray),
    doc = "An [`Excuse`] without its details."
)]
pub enum Excuse {
    /// The workload's promise is `nothing`.
    NothingPromised,
    /// The cluster file has the process started again.
    RestartDeclared,
    /// A fault may make the process end.
    ExitAllowedByFault,
    /// The node was leaving the cluster, or had not joined it yet.
    NotAMember,
    /// The process had not served, and its output fits a failed request to join.
    MayHaveFailedToJoin,
    /// No exit fits the crash report as a bug. This entry of `log.never` matches it.
    NoBugEndedProcess(String),
    /// The cluster file sets `durable = false`.
    DurabilityDisclaimed,
    /// Another write may have replaced the missing one, which this level allows.
    LostUpdatesAllowed(IsolationLevel),
    /// The guarantee allows stale reads, and the cluster file lacks `replicas_converge`.
    StaleReplicasAllowed,
    /// The cluster file sets `leader_decides = false`.
    LeadersDoNotDecide,
    /// Squall could not imitate a disk or a network from some time on, for this reason.
    Distorted(String),
    /// The servers dropped keys by design, as this sentence says.
    KeysDropped(String),
    /// The final reads ended too early to tell a lost write from an old snapshot.
    ReadsNotRepeated,
    /// A healthy node refused such requests too, as a replica does.
    RefusedBeforeFaults,
    /// The client program need not pass a feed's prefix on to the store.
    PrefixNotDeclared,
    /// Squall's client could not interpret a reply.
    ReplyNotUnderstood,
    /// A concurrent transaction may have changed the rows between two statements.
    RowsMayHaveChanged,
    /// The command that printed the error did not fail.
    ErrorWasCaught,
}

impl ExcuseKind {
    /// All kinds of excuse.
    pub const ALL: &'static [ExcuseKind] = <ExcuseKind as strum::VariantArray>::VARIANTS;

    /// Returns which of the three reasons the excuse has.
    pub fn reason(self) -> ExcuseReason {
        match self {
            ExcuseKind::NothingPromised
            | ExcuseKind::RestartDeclared
            | ExcuseKind::DurabilityDisclaimed
            | ExcuseKind::LostUpdatesAllowed
            | ExcuseKind::StaleReplicasAllowed
            | ExcuseKind::LeadersDoNotDecide => ExcuseReason::Declared,
            ExcuseKind::Distorted | ExcuseKind::ExitAllowedByFault | ExcuseKind::NotAMember => {
                ExcuseReason::CausedByTest
            }
            ExcuseKind::KeysDropped
            | ExcuseKind::MayHaveFailedToJoin
            | ExcuseKind::NoBugEndedProcess
            | ExcuseKind::ReadsNotRepeated
            | ExcuseKind::RefusedBeforeFaults
            | ExcuseKind::PrefixNotDeclared
            | ExcuseKind::ReplyNotUnderstood
            | ExcuseKind::RowsMayHaveChanged
            | ExcuseKind::ErrorWasCaught => ExcuseReason::NotShown,
        }
    }
}

impl fmt::Display for Excuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Excuse::NothingPromised => f.write_str("the store promises nothing for this workload"),
            Excuse::RestartDeclared => f.write_str("the cluster file allows a restart"),
            Excuse::ExitAllowedByFault => f.write_str("a fault allowed the process to end"),
            Excuse::NotAMember => f.write_str("the node was leaving or joining the cluster"),
            Excuse::MayHaveFailedToJoin => f.write_str("the node may have failed to join"),
            Excuse::NoBugEndedProcess(pattern) => write!(
                f,
                "Squall saw no process die of a bug; to make it one, add `log.never = ['{pattern}']` \
                 to the cluster file"
            ),
            Excuse::DurabilityDisclaimed => f.write_str("the store disclaims durability"),
            Excuse::LostUpdatesAllowed(level) => write!(f, "`{level}` allows lost updates"),
            Excuse::StaleReplicasAllowed => f.write_str(
                "the guarantee allows stale reads; to make it one, add `replicas_converge = true` \
                 to the cluster file",
            ),
            Excuse::LeadersDoNotDecide => {
                f.write_str("the cluster file sets `leader_decides = false`")
            }
            Excuse::Distorted(sentence) | Excuse::KeysDropped(sentence) => f.write_str(sentence),
            Excuse::ReadsNotRepeated => {
                f.write_str("they were not repeated for the recovery bound")
            }
            Excuse::RefusedBeforeFaults => {
                f.write_str("a healthy node may refuse clients, so refusals count against no node")
            }
            Excuse::PrefixNotDeclared => f.write_str(
                "the client program may ignore `prefix`; if it passes that on, add `feed_filters = \
                 true` to the cluster file",
            ),
            Excuse::ReplyNotUnderstood => f.write_str("such a reply counts as an unknown outcome"),
            Excuse::RowsMayHaveChanged => {
                f.write_str("a concurrent transaction may have changed them")
            }
            Excuse::ErrorWasCaught => f.write_str("the command did not fail"),
        }
    }
}
