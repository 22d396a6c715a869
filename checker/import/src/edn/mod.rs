//! Turns the EDN forms of a Jepsen history into entries.

pub(super) mod fast_path;
pub(super) mod keywords;
pub(super) mod operations;

pub(super) use squall_history::edn::{EdnForm, json, reader};
