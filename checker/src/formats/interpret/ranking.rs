//! Ranks the interpretations of a file by likelihood, and attaches the options that select each.

use super::{Interpretation, ValueEquality};
use crate::history::History;

/// A history with exact and with normalised value encodings. At least one of the two is present.
pub(super) struct EncodingVariants {
    pub(super) exact: Option<History>,
    pub(super) alike: Option<History>,
    /// Whether the normalised encoding is the more likely one.
    pub(super) prefers_alike: bool,
}

impl EncodingVariants {
    pub(super) fn exact_only(history: History) -> EncodingVariants {
        EncodingVariants { exact: Some(history), alike: None, prefers_alike: false }
    }
}

/// Returns all interpretations, most likely first, each with the options that select it.
/// `candidates` must also have the most likely first.
pub(super) fn rank_interpretations(
    candidates: Vec<(EncodingVariants, Vec<&'static str>)>,
) -> Vec<Interpretation> {
    let prefers_alike = candidates.first().is_some_and(|(variants, _)| variants.prefers_alike);
    let (mut exact, mut alike) = (Vec::new(), Vec::new());
    for (variants, flags) in candidates {
        let has_both = variants.exact.is_some() && variants.alike.is_some();
        let interpretation = |history: History, equality: ValueEquality| {
            let equality = has_both.then(|| equality.flag());
            Interpretation { history, flags: flags.iter().copied().chain(equality).collect() }
        };
        exact.extend(variants.exact.map(|history| interpretation(history, ValueEquality::Exact)));
        alike.extend(variants.alike.map(|history| interpretation(history, ValueEquality::Alike)));
    }
    if prefers_alike {
        std::mem::swap(&mut exact, &mut alike);
    }
    exact.append(&mut alike);
    exact
}
