//! The value of a transfer between two accounts.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// Strips the quotes and the keyword colon that some formats add to an account name.
pub fn account_name(text: &str) -> &str {
    text.trim_matches('"').trim_start_matches(':')
}

/// Returns the JSON text of `from` and `to` in `{from, to, amount}`, or `None` for any other value.
pub fn transfer_accounts(json: &str) -> Option<[&str; 2]> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
    let field = |name: &str| {
        let found = fields.iter().find(|(field, _)| account_name(field) == name);
        found.map(|(_, &value)| value.get()).filter(|value| *value != "null")
    };
    field("amount").and(Some([field("from")?, field("to")?]))
}
