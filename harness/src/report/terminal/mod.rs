//! Text for the terminal, and the commands that it suggests.

pub(super) mod follow_up;
#[doc(hidden)]
pub mod hints;
pub(crate) mod json_output;
#[doc(hidden)]
pub mod progress;
pub(crate) mod rerun;
pub(super) mod stats_text;
#[doc(hidden)]
pub mod stdout;
pub(crate) mod table;
pub(super) mod text;
