//! Parses user input that occurs in both arguments and files (durations, fault names), and suggests
//! corrections for mistakes.

pub(crate) mod database;
pub(crate) mod duration;
pub(crate) mod fault;
pub(crate) mod path;
pub(crate) mod typo;
