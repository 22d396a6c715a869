//! The first rounds of most bouts, which follow a script.
//!
//! The classic bugs need three or four particular rounds in a row, and nodes whose terms are still
//! equal. Random rounds give that once in several hundred.

use std::ops::RangeInclusive;

use squall_checker::history::rounds::RoundCut::{
    self, Acknowledged, Counted, First, Long, Transfer,
};

/// One round of an opening. It deposes the last leader, unless it repeats the first majority.
#[derive(Debug)]
pub(super) struct ScriptedRound {
    pub(super) restarts_pivot: bool,
    /// Whether the majority is that of the bout's first round, and gets all the data that was held.
    pub(super) repeats_first_majority: bool,
    /// Whether the first node that sends is cut off, without its last answer, instead of a leader.
    pub(super) cuts_candidate: bool,
    pub(super) cut: RoundCut,
    /// The number of writes that a leader gets after its cut.
    pub(super) branch: RangeInclusive<u32>,
}

const fn leader(cut: RoundCut, branch: RangeInclusive<u32>) -> ScriptedRound {
    ScriptedRound {
        restarts_pivot: false,
        repeats_first_majority: false,
        cuts_candidate: false,
        cut,
        branch,
    }
}

/// The pivot votes, restarts, and is asked by a rival for the same term. The first leader then returns
/// with a log that is longer, but older.
const FORGOTTEN_VOTE: &[ScriptedRound] = &[
    leader(First, 10..=30),
    ScriptedRound { restarts_pivot: true, ..leader(Acknowledged, 0..=1) },
    leader(Acknowledged, 0..=3),
];

/// Figure 8 of the Raft paper: entries of an older term reach a majority, and a rival replaces them.
const OVERWRITTEN_MAJORITY: &[ScriptedRound] = &[
    leader(First, 100..=160),
    leader(First, 0..=0),
    leader(Transfer, 0..=0),
    leader(Acknowledged, 0..=1),
    // The first leader catches up and leads again, since followers may refuse reads.
    leader(Acknowledged, 0..=0),
    leader(Long, 0..=1),
];

/// A candidate gets its vote only after a rival has committed.
const LATE_VOTE: &[ScriptedRound] = &[
    ScriptedRound { cuts_candidate: true, ..leader(Counted, 0..=0) },
    leader(Acknowledged, 0..=1),
    ScriptedRound { repeats_first_majority: true, ..leader(Acknowledged, 0..=3) },
];

/// A bout draws one of these. The empty one leaves every round to chance.
pub(super) const OPENINGS: [&[ScriptedRound]; 4] =
    [&[], FORGOTTEN_VOTE, OVERWRITTEN_MAJORITY, LATE_VOTE];
