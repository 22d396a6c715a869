//! Looks up fault kinds by name.

use squall_nemeses::FaultInfo;
use squall_nemeses::fault::command;

/// Returns the built-in or custom fault kind called `name`.
///
/// # Errors
/// A message that lists the built-in kinds.
pub fn fault_info(name: &str) -> Result<&'static FaultInfo, String> {
    let known = squall_nemeses::FAULTS.iter().find(|info| info.name == name);
    known.or_else(|| command::find_user_fault(name)).ok_or_else(|| {
        let known: Vec<&str> = squall_nemeses::FAULTS.iter().map(|info| info.name).collect();
        format!("unknown fault `{name}`; choose from {}", known.join(", "))
    })
}
