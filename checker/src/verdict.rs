//! The verdict of a rule or a run. A history records verdicts too, so the record defines the type.

#[doc(inline)]
pub use squall_record::verdict::Verdict;

/// How much of a check's result is needed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum CheckDepth {
    #[default]
    Full,
    /// The result is complete only if the history has no anomaly. Otherwise it lacks explanations,
    /// and may be undecided or rest on a guess.
    Screening,
}
