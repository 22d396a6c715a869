//! Finds the revision that introduced a violation, even if it reproduces only in some runs.
//!
//! A run with the violation proves that its revision is bad, but a clean run is only evidence that
//! it is good. [`BayesianBisection`] weighs both and picks the next revision, without any I/O.
//! [`BuildWorktree`] checks out and builds revisions in a separate git worktree.

mod driver;
mod search;
mod worktree;

pub(crate) use self::driver::{BisectOptions, BisectOutcome, run_bisection};
use self::search::{BayesianBisection, BisectAction};
pub(crate) use self::worktree::{BuildOutcome, BuildWorktree, GitRevision, list_revisions};
