//! Measures how far register histories are from linearizable: which reads were stale, and by how
//! much.
//!
//! A verdict says whether a guarantee was violated. These metrics say how badly, so that two
//! configurations of a store can be compared. All are computed from the history alone:
//!
//! | function | metric |
//! |---|---|
//! | [`stale_reads`] | reads that certainly missed a newer write, how many writes they missed, and how long after the write (*t-visibility*) |
//! | [`fn@delta_gamma`] | Δ and Γ: how far operations must be moved or stretched to make the history linearizable |
//! | [`fn@atomicity`] | *k*-atomicity: the smallest k such that each read returns one of the last k values |
//! | [`session_violations`] | violations of session guarantees |
//!
//! **Indeterminate writes.** One whose value was read took effect, and the first such read bounds
//! its time. One that was never read may not have taken effect, and is ignored. A linearizable
//! store therefore has zeros everywhere and k = 1.
//!
//! **Values must be unique**, because a read identifies its write by value. Keys with a repeated
//! value, and objects that are not registers, are skipped and counted
//! (`RegistersByKey::left_out`).
//!
//! A compare-and-set counts as a simultaneous read and write.
//!
//! ```
//! use squall_checker::history::History;
//! use squall_checker::staleness::{
//!     KAtomicity, RegistersByKey, atomicity, delta_gamma, stale_reads,
//! };
//!
//! let lines = r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"x","value":1}
//! {"time":2,"type":"ok","process":0,"f":"write","key":"x","value":1}
//! {"time":3,"type":"invoke","process":0,"f":"write","key":"x","value":2}
//! {"time":5,"type":"ok","process":0,"f":"write","key":"x","value":2}
//! {"time":9,"type":"invoke","process":1,"f":"read","key":"x","value":null}
//! {"time":10,"type":"ok","process":1,"f":"read","key":"x","value":1}
//! {"time":11,"type":"invoke","process":1,"f":"read","key":"x","value":null}
//! {"time":12,"type":"ok","process":1,"f":"read","key":"x","value":2}"#;
//! let history = History::read(lines.as_bytes())?;
//! let registers = RegistersByKey::new(&history);
//! assert_eq!(stale_reads(&registers).stale, 1, "the first read missed 2");
//! assert_eq!(delta_gamma(&registers).delta_ns, [4], "from the end of write 2 to that read");
//! assert_eq!(atomicity(&registers), KAtomicity::Two);
//! # Ok::<(), squall_checker::history::error::HistoryReadError>(())
//! ```

mod atomicity;
mod delta_gamma;
mod reads;
mod registers;
mod sessions;
#[cfg(test)]
mod tests;
mod two_atomicity;

pub use self::atomicity::{KAtomicity, atomicity};
pub use self::delta_gamma::delta_gamma;
pub use self::reads::stale_reads;
pub use self::registers::RegistersByKey;
pub use self::sessions::{client_of, session_violations};
