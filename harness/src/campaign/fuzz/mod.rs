//! `squall fuzz`: a campaign of many runs, all generated from one seed.
//!
//! Run k of a seed is the same on every machine ([`generate`]), so machines can shard a campaign
//! without communicating: machine i of n executes the runs with k mod n = i. `scheduler` picks the
//! next run and `executor` executes it. A [`RunRecord`] stores one real run, `batch` stores a
//! hundred simulated ones, and `evaluation` combines the records of one or more machines into a
//! verdict.
//!
//! Failures are shrunk during the campaign, by `squall shrink` in a child process. `regroup` then
//! uses the shrunk witnesses to tell different bugs apart.
//!
//! A campaign also tests itself with a *canary*, a setting that is known to be broken. If the
//! canary is not caught, the campaign proves nothing.

mod alike;
mod batch;
mod corpus;
pub(crate) mod draw;
mod groups;
mod judge;
mod keep;
pub(crate) mod known;
mod next;
mod night;
pub(crate) mod page;
mod player;
mod read;
mod record;
pub(crate) mod report;
mod seldom;
mod shrunk;
mod smaller;
mod store;
mod systems;

pub(crate) use self::batch::{Batch, Task};
pub(crate) use self::groups::Group;
pub(crate) use self::judge::Judged;
pub use self::night::{Options, Played, Share, Tuning, play, play_tuned};
pub(crate) use self::read::{Lines, read_all, read_known, read_night};
pub(crate) use self::record::{Record, RunId, Why};
#[cfg(test)]
pub(crate) use self::shrunk::Small;
pub(crate) use self::store::{Began, Night};
pub(crate) use self::systems::SystemRuns;
