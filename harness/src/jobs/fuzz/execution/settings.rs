//! Draws values for the settings of a cluster file, and keeps the runs of different values apart.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use rand::RngExt;

use crate::plan::options::plan::{plan_from_args, read_plan};
use crate::plan::options::run_options::RunOptions;
use crate::results::{LATEST, RunDirectory};
use crate::stores::cluster_file::setting_table::format_settings;
use crate::support::exit::usage;
use crate::support::seed::generator;

/// Returns `values` and every value of the settings in `drawn`.
///
/// # Errors
/// A usage error unless all `systems` have these settings and values.
pub(crate) fn setting_choices(
    systems: &[String],
    values: &[(String, String)],
    drawn: &[String],
) -> Result<Vec<(String, String)>> {
    let mut values = values.to_vec();
    if values.is_empty() && drawn.is_empty() {
        return Ok(Vec::new());
    }
    for (index, system) in systems.iter().enumerate() {
        let wrong = |why: String| usage(format!("{system}: {why}"), "see docs/cluster-file.md");
        let file = RunOptions::parse(&[system])?.test.read_cluster_file()?;
        let file = file.ok_or_else(|| wrong("`--set` and `--draw` need a cluster file".into()))?;
        let table = &file.cluster.settings;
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
    Ok(values)
}

/// Draws one of the `values` of each setting.
pub(in crate::jobs::fuzz) fn draw_settings(
    values: &[(String, String)],
    seed: u64,
) -> Vec<(String, String)> {
    let mut choices = BTreeMap::<&str, Vec<_>>::new();
    values.iter().for_each(|it| choices.entry(&it.0).or_default().push(it));
    let mut rng = generator(seed, "fuzz.settings");
    choices.values().map(|all| all[rng.random_range(0..all.len())].clone()).collect()
}

/// Describes the settings of the latest run in `out`, which was started with `args`. Defaults are
/// included, because they may change between campaigns.
pub(in crate::jobs::fuzz) fn settings_of_run(out: &Path, args: &[String]) -> String {
    let saved = read_plan(&RunDirectory::from_path(out.join(LATEST)).plan());
    let Ok(plan) = saved.or_else(|_| plan_from_args(args)) else { return String::new() };
    // In the name of a failure, a colon and a space end the name of the system.
    format_settings(&plan.system.spec().chosen_settings).replace(": ", ":\\ ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_combination_is_drawn_with_one_value_for_each_setting() {
        let args =
            [("a", "1"), ("a", "2"), ("b", "x=y"), ("b", "")].map(|it| (it.0.into(), it.1.into()));
        let drawn: BTreeSet<_> = (0..50).map(|seed| draw_settings(&args, seed)).collect();
        assert_eq!(drawn.len(), 4);
        assert!(drawn.iter().all(|args| args.len() == 2));
    }
}
