//! Decides which reads show what an object held in the end, for the verdict and the damage alike.
//!
//! A final read begins after the object's last acknowledged write. It is in a run's final phase or
//! marked `final`, if the history has either. A replica may need time to catch up, so only the last
//! final read of each node counts, or of each session if the history names no nodes. But a session may
//! also ask the replicas in turn, so a write that any of its final reads returned is not proved lost.

use rustc_hash::FxHashMap;

use super::History;
use super::extra_fields::is_flag;
use super::interval::interval;
use super::mark::{EndReason, HarnessEvent};
use super::operation::{Operation, SmallNameId};
use super::sessions::{SessionId, Sessions};
use crate::mark::RunPhase;
use crate::sorting::LightSort as _;

/// The flag that marks a final read, such as `final` or Jepsen's `final?`.
pub const FINAL_FIELD: &str = "final";

/// How far a run of Squall got.
#[derive(Clone, Copy)]
pub struct RunExtent {
    /// When the final reads began; `u64::MAX` if they never did.
    pub final_reads_ns: u64,
    /// Whether the run came to its planned end.
    pub is_complete: bool,
}

impl RunExtent {
    /// Returns how far the run got, if the history records its phases.
    pub fn from_history(history: &History) -> Option<RunExtent> {
        let mut is_complete = false;
        for (time_ns, event) in history.events().rev() {
            match event {
                HarnessEvent::End { reason, .. } => is_complete = *reason == EndReason::Complete,
                HarnessEvent::Phase { name, reads_since_ns } => {
                    let since_ns = reads_since_ns.unwrap_or(time_ns);
                    let final_reads_ns = if *name == RunPhase::Final { since_ns } else { u64::MAX };
                    return Some(RunExtent { final_reads_ns, is_complete });
                }
                _ => {}
            }
        }
        None
    }
}

/// Why an object's reads count as final.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalReadBasis {
    /// They belong to the final phase of a run.
    Phase,
    /// The run ended during its final phase, so a replica may have had no time to catch up.
    UnfinishedPhase,
    /// The history marks them as final.
    Marks,
    /// The history has no marks, and the reads merely follow the last write.
    Position,
    /// The reads follow the last write, but the history marks only reads of other objects.
    LeftUnmarked,
}

/// The place from which a read got its data, as far as the history tells.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Replica<'a> {
    /// The node that answered.
    Node(SmallNameId),
    /// Whichever node serves this session.
    OfSession(SessionId<'a>),
}

impl<'a> Replica<'a> {
    /// Returns the node that `read` names, or else its session.
    pub fn from_read(sessions: &Sessions<'a>, read: &Operation) -> Replica<'a> {
        read.node.map_or_else(|| Replica::OfSession(sessions.session(read)), Replica::Node)
    }
}

/// The final reads of one object.
pub struct FinalReads<R> {
    /// The last final read of each replica, in the order of their completions.
    pub reads: Vec<R>,
    /// The other final reads that name no node, and so may be of other replicas.
    pub earlier: Vec<R>,
    /// The number of final reads, including those that a replica repeated.
    pub n_all: usize,
    /// Why these reads count as final.
    pub basis: FinalReadBasis,
}

impl<R> FinalReads<R> {
    /// Selects among the successful `reads` of an object, whose last write was acknowledged at
    /// `written_ns`. Each comes with the value by which the caller knows it.
    pub fn select<'a>(
        history: &'a History,
        reads: impl Iterator<Item = (&'a Operation, R)>,
        written_ns: Option<i64>,
    ) -> FinalReads<R> {
        let (run, sessions) = (RunExtent::from_history(history), Sessions::from_names(history));
        let has_marks = history.extra_field_names().any(|name| is_flag(name, FINAL_FIELD));
        let mut basis = match run {
            Some(run) if run.is_complete => FinalReadBasis::Phase,
            Some(_) => FinalReadBasis::UnfinishedPhase,
            None if has_marks => FinalReadBasis::LeftUnmarked,
            None => FinalReadBasis::Position,
        };
        let mut last: FxHashMap<Replica<'_>, ((i64, Option<u64>), R)> = FxHashMap::default();
        let mut n_all = 0;
        let mut earlier = Vec::new();
        for (read, payload) in reads {
            let is_marked = has_marks && run.is_none() && history.has_flag(read, FINAL_FIELD);
            if is_marked && basis == FinalReadBasis::LeftUnmarked {
                (last, n_all, basis) = (FxHashMap::default(), 0, FinalReadBasis::Marks);
                earlier.clear();
            }
            let (start_ns, end_ns) = interval(history, read);
            if Some(start_ns) <= written_ns
                || run.is_some_and(|run| read.invoked_ns < run.final_reads_ns)
                || basis == FinalReadBasis::Marks && !is_marked
            {
                continue;
            }
            let (replica, order) =
                (Replica::from_read(&sessions, read), (end_ns, read.complete_line()));
            let displaced = if last.get(&replica).is_none_or(|other| other.0 <= order) {
                last.insert(replica, (order, payload)).map(|it| it.1)
            } else {
                Some(payload)
            };
            if read.node.is_none() {
                earlier.extend(displaced);
            }
            n_all += 1;
        }
        let mut last: Vec<_> = last.into_values().collect();
        last.light_sort_by_key(|it| it.0);
        FinalReads { reads: last.into_iter().map(|it| it.1).collect(), earlier, n_all, basis }
    }
}
