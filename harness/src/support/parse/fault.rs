//! Looks up fault kinds by name.

use squall_nemeses::fault::command;
use squall_nemeses::{FAULTS, FaultInfo};

use crate::support::spelling::{did_you_mean, synonym_or_near_miss};

/// Returns the built-in or custom fault kind called `name`.
///
/// # Errors
/// A message that proposes a built-in kind, or lists them all.
pub(crate) fn fault_info(name: &str) -> Result<&'static FaultInfo, String> {
    command::find_user_fault(name)
        .or_else(|| FAULTS.iter().find(|info| info.name == name))
        .ok_or_else(|| unknown_fault_message(name, FAULTS.iter().map(|info| info.name)))
}

/// Returns the error for the unknown fault `name`, in a place where only `valid` are allowed.
pub(crate) fn unknown_fault_message<'a>(
    name: &str,
    valid: impl IntoIterator<Item = &'a str>,
) -> String {
    let valid: Vec<&str> = valid.into_iter().collect();
    let advice = match synonym_or_near_miss(name, &valid) {
        Some(meant) => did_you_mean(meant),
        None if valid.is_empty() => String::new(),
        None => format!("; choose from {}", valid.join(", ")),
    };
    format!("unknown fault `{name}`{advice}")
}
