//! Keeps the literal `env` values and the password of a run's plan off its page.

use serde_json::Value;

use crate::plan::RunPlan;
use crate::results::RunDirectory;
use crate::support::codec;
use crate::support::secrets::SecretMask;

/// Returns the mask for what a page quotes from the files of a run.
pub(in crate::report) fn page_mask(run_dir: &RunDirectory) -> SecretMask {
    let plan = RunPlan::from_json(&codec::read_file(run_dir.plan()).unwrap_or_default()).ok();
    match plan.as_ref().and_then(|it| it.system.file()) {
        Some(file) => file.cluster.literal_mask(Vec::new(), Vec::new()),
        _ => SecretMask::default(),
    }
}

/// Returns the JSON `plan` with only the names in `env`, and without the values in `mask`.
pub(in crate::report) fn shown_plan(plan: String, mask: &SecretMask) -> String {
    let original: Value = codec::from_json(&plan).unwrap_or_default();
    let mut shown = original.clone();
    shown
        .pointer_mut("/system/cluster-file/cluster")
        .into_iter()
        .for_each(|it| conceal("", it, mask));
    if shown == original { plan } else { codec::to_pretty_json(&shown) }
}

fn conceal(field: &str, value: &mut Value, mask: &SecretMask) {
    match (field, value) {
        ("env" | "secrets", Value::Object(names)) => {
            names.values_mut().for_each(|it| *it = "***".into())
        }
        ("password" | "secret_key", Value::String(text)) => *text = "***".into(),
        ("protocol", _) => {}
        // A template doubles the `$` of a value.
        (_, Value::String(text)) => {
            let literal = text.replace("$$", "$");
            *text = mask.apply(if mask.apply(&literal) == literal { text } else { &literal });
        }
        (_, Value::Array(items)) => items.iter_mut().for_each(|it| conceal("", it, mask)),
        (_, Value::Object(fields)) => {
            fields.iter_mut().for_each(|(name, it)| conceal(name, it, mask))
        }
        _ => {}
    }
}
