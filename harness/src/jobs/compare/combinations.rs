//! Crosses the `[settings]` of a cluster file, and records what each combination declares.

use std::collections::BTreeMap;

use anyhow::Result;
use serde::Serialize;

use super::ComparedConfiguration;
use crate::plan::RunPlan;
use crate::stores::cluster_file::setting_table::{ChosenSettings, format_settings};
use crate::support::exit::usage;

/// Stands for the guarantee of a file without a client, whose `promises` nothing checks.
const DRIVER_GUARANTEE: &str = "assertions";

/// The most combinations of one file. More would run for days.
const COMBINATIONS_MAX: usize = 256;

/// The settings of one configuration, and what its cluster file declares for them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct SettingCombination {
    pub(crate) settings: ChosenSettings,
    /// The guarantee for each workload that is run.
    pub(crate) promises: BTreeMap<String, String>,
    /// Whether the store has a leader or a failover time.
    #[serde(skip)]
    pub(super) fails_over: bool,
    /// Whether the store is a running cluster that has no custom faults.
    #[serde(skip)]
    pub(super) has_no_faults: bool,
}

impl SettingCombination {
    /// Returns `None` for a built-in system.
    pub(super) fn from_plan(plan: &RunPlan) -> Option<SettingCombination> {
        let file = plan.system.file()?;
        let workloads = plan.workload.component_workloads().into_iter().map(|it| it.name());
        let times = plan.system.spec().recovery_times;
        let word = |workload| match file.cluster.has_client() {
            true => file.cluster.guarantee_word(workload),
            false => DRIVER_GUARANTEE.to_owned(),
        };
        Some(SettingCombination {
            settings: file.cluster.current_settings(),
            promises: workloads.map(|it| (it.into(), word(it))).collect(),
            fails_over: plan.system.capabilities().contains(&squall_nemeses::Capability::Leader)
                || times.is_some_and(|times| times.failover_ms > 0),
            has_no_faults: file.cluster.describes_existing_cluster()
                && file.cluster.fault.is_empty(),
        })
    }
}

/// Formats guarantees by workload, as one word if they are all the same.
pub(super) fn format_guarantees(promises: &BTreeMap<String, String>) -> String {
    let common = promises.values().next().filter(|first| promises.values().all(|it| it == *first));
    let each = promises.iter().map(|(workload, word)| format!("{workload}: {word}"));
    common.cloned().unwrap_or_else(|| each.collect::<Vec<_>>().join(", "))
}

/// Replaces each configuration by the combinations of the settings that it leaves open. A setting
/// that is named in `only` takes just the values given there.
///
/// # Errors
/// A usage error if `only` has an unknown setting or value, or there are too many combinations.
pub(crate) fn cross_settings(
    configurations: &[ComparedConfiguration],
    only: &[(String, String)],
) -> Result<Vec<ComparedConfiguration>> {
    let mut crossed = Vec::new();
    for configuration in configurations {
        for settings in open_combinations(configuration, only)? {
            let name = match configurations {
                _ if settings.is_empty() => configuration.name.clone(),
                [alone] if alone.run.test.set.is_empty() => format_settings(&settings),
                _ => format!("{} {}", configuration.name, format_settings(&settings)),
            };
            let mut run = configuration.run.clone();
            run.test.set.extend(settings);
            crossed.push(ComparedConfiguration { name, run });
        }
    }
    Ok(crossed)
}

fn open_combinations(
    configuration: &ComparedConfiguration,
    only: &[(String, String)],
) -> Result<Vec<ChosenSettings>> {
    let wrong = |why: String| usage(format!("--set: {}: {why}", configuration.name), "");
    let args = &configuration.run.test;
    let mut combinations = vec![ChosenSettings::new()];
    let Some(mut file) = args.read_cluster_file()?.map(|it| it.cluster) else {
        let why = "only a cluster file has settings";
        return if only.is_empty() { Ok(combinations) } else { Err(wrong(why.into())) };
    };
    only.iter()
        .try_for_each(|(name, value)| file.allow_client_setting(name, value))
        .map_err(wrong)?;
    let table = &file.settings;
    only.iter().try_for_each(|(name, value)| table.check_value(name, value)).map_err(wrong)?;
    for name in table.names().into_iter().filter(|name| !args.sets(name)) {
        let mut values = table.values_of(name).map_err(wrong)?;
        if only.iter().any(|(named, _)| named == name) {
            values.retain(|value| only.contains(&(name.into(), (*value).into())));
        }
        if combinations.len() * values.len() > COMBINATIONS_MAX {
            return Err(usage(
                format!("the settings have more than {COMBINATIONS_MAX} combinations"),
                "fix some of them with `--set NAME=VALUE`",
            ));
        }
        for earlier in std::mem::take(&mut combinations) {
            for value in &values {
                let mut settings = earlier.clone();
                settings.insert(name.into(), (*value).into());
                combinations.push(settings);
            }
        }
    }
    Ok(combinations)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_open_settings_and_wanted_values_are_crossed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db.toml").display().to_string();
        let text = "port = 1\nrun = 'x'\nclient = 'x'\n[settings]\nr = [1, 2, 3]\nw = ['all', 1]";
        std::fs::write(&path, text).unwrap();
        let names = |option: &str, only: &[&str]| {
            let run =
                crate::plan::options::run_options::RunOptions::parse(&[&path, option]).unwrap();
            let only: Vec<_> = only.iter().map(|it| ("r".into(), (*it).into())).collect();
            let crossed =
                cross_settings(&[ComparedConfiguration { name: "db".into(), run }], &only);
            crossed.map(|all| all.into_iter().map(|it| it.name).collect::<Vec<_>>())
        };
        assert_eq!(names("--rate=9", &[]).unwrap().len(), 6);
        assert_eq!(names("--rate=9", &["2"]).unwrap(), ["r=2 w=all", "r=2 w=1"]);
        assert_eq!(names("--set=w=1", &["1", "3"]).unwrap(), ["db r=1", "db r=3"]);
        assert!(names("--rate=9", &["4"]).is_err());
    }
}
