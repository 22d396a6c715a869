//! The verdict of a rule or a run. A history records verdicts too, so the record defines the type.

#[doc(inline)]
pub use squall_record::verdict::Verdict;
