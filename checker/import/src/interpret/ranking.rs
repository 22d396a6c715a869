//! Ranks the interpretations of a file by likelihood, and attaches the options that select each.

use squall_history::History;

use super::{Interpretation, ValueEquality};

/// The same history under two rules for comparing values. In `exact`, the values `1`, `1.0` and
/// `"1"` are all different; in `alike`, they are equal. At least one of the two is present.
pub(super) struct ExactAndLooseHistories {
    pub(super) exact: Option<History>,
    pub(super) alike: Option<History>,
    /// Whether the `alike` version, in which `1` and `"1"` are equal, is more likely to be intended
    /// than the `exact` one.
    pub(super) prefers_alike: bool,
}

impl ExactAndLooseHistories {
    pub(super) fn exact_only(history: History) -> ExactAndLooseHistories {
        ExactAndLooseHistories { exact: Some(history), alike: None, prefers_alike: false }
    }
}

/// Lists the ways to interpret a history file, most likely first.
///
/// Each of `candidates` pairs a parsed history with the command-line flags that select it. They
/// must already be sorted, most likely first.
pub(super) fn rank_interpretations(
    candidates: Vec<(ExactAndLooseHistories, Vec<&'static str>)>,
) -> Vec<Interpretation> {
    let prefers_alike = candidates.first().is_some_and(|(variants, _)| variants.prefers_alike);
    let (mut exact, mut alike) = (Vec::new(), Vec::new());
    for (variants, flags) in candidates {
        let has_both = variants.exact.is_some() && variants.alike.is_some();
        let interpretation = |history: History, equality: ValueEquality| {
            let equality = has_both.then(|| equality.cli_option());
            Interpretation {
                history,
                flags: flags.iter().copied().chain(equality).collect(),
                question: None,
            }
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
