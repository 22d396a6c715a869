//! The readings of a file in the order of their likelihood, each with what a user types for it.

use super::{Interpretation, Spellings};
use crate::history::History;

/// A history as the file spells it, and the one in which the spelling says nothing. One of them is
/// there.
pub(super) struct Read {
    pub(super) exact: Option<History>,
    pub(super) alike: Option<History>,
    /// Whether the spelling of the file makes no sense.
    pub(super) is_alike: bool,
}

impl Read {
    pub(super) fn exact(history: History) -> Read {
        Read { exact: Some(history), alike: None, is_alike: false }
    }
}

/// All readings, the likeliest first. Each comes with the options that tell it from the others; the
/// likeliest one comes first.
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
