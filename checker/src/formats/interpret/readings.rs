//! Ranks the interpretations of a file by likelihood, and attaches the options that select each.

use super::{Interpretation, Spellings};
use crate::history::History;

/// A history with exact and with normalised value encodings. At least one of the two is present.
pub(super) struct Read {
    pub(super) exact: Option<History>,
    pub(super) alike: Option<History>,
    /// Whether the normalised encoding is the more likely one.
    pub(super) is_alike: bool,
}

impl Read {
    pub(super) fn exact(history: History) -> Read {
        Read { exact: Some(history), alike: None, is_alike: false }
    }
}

/// Returns all interpretations, most likely first, each with the options that select it.
/// `candidates` must also have the most likely first.
pub(super) fn in_order(reads: Vec<(Read, Vec<&'static str>)>) -> Vec<Interpretation> {
    let is_alike = reads.first().is_some_and(|(read, _)| read.is_alike);
    let (mut exact, mut alike) = (Vec::new(), Vec::new());
    for (read, flags) in reads {
        let has_both = read.exact.is_some() && read.alike.is_some();
        let reading = |history: History, spelling: Spellings| {
            let spelling = has_both.then(|| spelling.flag());
            Interpretation { history, flags: flags.iter().copied().chain(spelling).collect() }
        };
        exact.extend(read.exact.map(|history| reading(history, Spellings::Exact)));
        alike.extend(read.alike.map(|history| reading(history, Spellings::Alike)));
    }
    if is_alike {
        std::mem::swap(&mut exact, &mut alike);
    }
    exact.append(&mut alike);
    exact
}
