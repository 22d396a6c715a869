//! Maps semaphore capacities to model names and back; for example, `semaphore-2` has two permits.

use std::num::NonZeroU8;
use std::sync::LazyLock;

use super::ModelChoice;

const PREFIX: &str = "semaphore-";

static NAMES: LazyLock<Vec<String>> =
    LazyLock::new(|| (1..=u8::MAX).map(|permits| format!("{PREFIX}{permits}")).collect());

static ALIASES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    ["acquired-permits"].into_iter().chain(NAMES.iter().map(String::as_str)).collect()
});

pub(super) fn semaphore_model_name(permits: Option<NonZeroU8>) -> &'static str {
    permits.map_or("semaphore", |permits| &NAMES[usize::from(permits.get()) - 1])
}

/// Returns the semaphore model's aliases, including one for each capacity.
pub(super) fn semaphore_aliases() -> &'static [&'static str] {
    &ALIASES
}

/// Parses a model name that includes the capacity, such as `semaphore-2`.
pub(super) fn parse_semaphore_name(name: &str) -> Option<ModelChoice> {
    let permits = name.strip_prefix(PREFIX)?;
    permits.parse().ok().map(|permits| ModelChoice::Semaphore(Some(permits)))
}
