//! Text for the terminal, and the commands that it suggests.

pub(super) mod follow_up;
pub(crate) mod hints;
pub(crate) mod rerun;
pub(super) mod stats_text;
pub(super) mod text;
