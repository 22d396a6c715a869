//! The header and the non-client events ("marks") of a history: the nemesis's actions and the
//! harness's findings.
//!
//! Every finding that affects a verdict is recorded as a mark, so a history file and its run
//! directory get the same verdict. Marks have type `info` and process `nemesis`
//! ([`FaultStageEvent`]) or `harness` ([`HarnessEvent`]). Other marks, such as those of other
//! tools, are kept but ignored.

mod effect;
mod event;
mod fault;
mod header;
mod identity;
mod losses;
mod phase;
mod plan;
mod probe;
mod probe_result;
mod receipt;
mod upgrade;
mod workload;

pub use self::effect::*;
pub use self::event::*;
pub use self::fault::*;
pub use self::header::*;
pub use self::identity::*;
pub use self::losses::*;
pub use self::phase::*;
pub use self::plan::*;
pub use self::probe::*;
pub use self::probe_result::*;
pub use self::receipt::*;
pub use self::upgrade::*;
pub use self::workload::*;
