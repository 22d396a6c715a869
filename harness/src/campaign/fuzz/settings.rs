//! Draws values for the settings of a cluster file, and keeps the runs of different values apart.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use rand::RngExt;

use crate::exit::usage;
use crate::options::plan::{parse_run_args, read_or_generate_plan, read_plan, setting_arg};
use crate::results::{LATEST, RunDirectory};
use crate::seed::generator;
use crate::systems::SystemPlan;
use crate::systems::cluster_file::setting_table::format_settings;

/// Returns a `--set` argument for each of `values`, and for every value of the settings in `drawn`.
///
/// # Errors
/// A usage error unless all `systems` have these settings and values.
pub(crate) fn setting_choices(
    systems: &[String],
    values: &[(String, String)],
    drawn: &[String],
) -> Result<Vec<String>> {
    let mut values = values.to_vec();
    if values.is_empty() && drawn.is_empty() {
        return Ok(Vec::new());
    }
    for (index, system) in systems.iter().enumerate() {
        let wrong = |why: String| usage(format!("{system}: {why}"), "see docs/settings.md");
        let file = parse_run_args(std::slice::from_ref(system))?.plan.cluster_file()?;
        let file = file.ok_or_else(|| wrong("`--set` and `--draw` need a cluster file".into()))?;
        let table = &file.extensions().settings;
        for name in drawn.iter().filter(|_| index == 0) {
            let all = table.values_of(name).map_err(wrong)?;
            values.extend(all.into_iter().map(|value| (name.clone(), value.to_owned())));
        }
        values
            .iter()
            .try_for_each(|(name, value)| table.check_value(name, value))
            .map_err(wrong)?;
    }
    values.sort();
    values.dedup();
    Ok(values.iter().map(|(name, value)| setting_arg(name, value)).collect())
}

/// Returns `args` with just one of the `--set=` arguments of each setting.
pub(super) fn draw_settings(args: &[String], seed: u64) -> Vec<String> {
    let (mut kept, mut choices) = (Vec::new(), BTreeMap::<&str, Vec<&String>>::new());
    for arg in args {
        match arg.strip_prefix("--set=").and_then(|setting| setting.split_once('=')) {
            Some((name, _)) => choices.entry(name).or_default().push(arg),
            None => kept.push(arg.clone()),
        }
    }
    let mut rng = generator(seed, "fuzz.settings");
    kept.extend(choices.values().map(|all| all[rng.random_range(0..all.len())].clone()));
    kept
}

/// Describes the settings of the latest run in `out`, which was started with `args`. Defaults are
/// included, because they may change between campaigns.
pub(super) fn settings_of_run(out: &Path, args: &[String]) -> String {
    let saved = read_plan(&RunDirectory::from_path(out.join(LATEST)).plan());
    match saved.or_else(|_| read_or_generate_plan(args)).map(|plan| plan.system) {
        // In the name of a failure, a colon and a space end the name of the system.
        Ok(SystemPlan::ClusterFile(file)) => {
            format_settings(&file.cluster.current_settings()).replace(": ", ":\\ ")
        }
        _ => String::new(),
    }
}

/// Appends `settings`, if there are any, to the name of a system or release.
pub(crate) fn with_settings(name: &str, settings: &str) -> String {
    if settings.is_empty() { name.to_owned() } else { format!("{name} with {settings}") }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_combination_is_drawn_with_one_value_for_each_setting() {
        let args =
            ["--pcap", "--set=a=1", "--set=a=2", "--set=b=x=y", "--set=b="].map(String::from);
        let drawn: BTreeSet<_> = (0..50).map(|seed| draw_settings(&args, seed)).collect();
        assert_eq!(drawn.len(), 4);
        assert!(drawn.iter().all(|args| args.len() == 3 && args[0] == "--pcap"));
    }
}
