//! Tests that span all fault kinds.

mod domains;
mod generation;
mod groups;
mod links;
mod recorded_targets;
mod rules;
mod spares;

fn nodes(n: usize) -> Vec<String> {
    (1..=n).map(|number| format!("n{number}")).collect()
}
