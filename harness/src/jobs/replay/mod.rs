//! Replays a run from its directory or its history, with faults triggered by time or by events.

mod from_history;
pub(crate) mod levels;
pub(crate) mod location;
pub(crate) mod omissions;
pub(crate) mod original;
pub(crate) mod tally;
mod translate;
mod triggered;

pub(crate) use self::triggered::LogAppendTrigger;
pub(crate) mod rate;
