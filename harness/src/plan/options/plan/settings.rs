//! Applies `--set` and `--promises`, which choose the settings and the guarantee of a cluster file.

use anyhow::Result;

use super::PlanArgs;
use crate::stores::SystemPlan;
use crate::stores::cluster_file::StoreGuarantee;
use crate::stores::cluster_file::setting_table::ChosenSettings;
use crate::support::exit::usage;

/// Parses `NAME=VALUE`. The value may be empty, or contain `=` and commas.
pub(crate) fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or("expected NAME=VALUE, such as `write_concern=1`")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) fn parse_guarantee(word: &str) -> Result<StoreGuarantee, String> {
    StoreGuarantee::try_from(word.to_owned())
}

impl PlanArgs {
    /// Returns whether `--set` names the setting `name`.
    pub(crate) fn sets(&self, name: &str) -> bool {
        self.set.iter().any(|(set, _)| set == name)
    }

    /// Records the value of every setting in `system`, and the guarantee of `--promises`.
    ///
    /// # Errors
    /// A usage error if the system has no such setting or value, or a setting is given two values.
    pub(super) fn choose_settings(&self, system: &mut SystemPlan) -> Result<()> {
        let Some(file) = system.file_mut() else {
            let hint =
                "see the section \"Built-in systems\" of `squall run --help-all` for its options";
            let option = match (self.set.is_empty(), &self.promises) {
                (true, None) => return Ok(()),
                (true, Some(_)) => "--promises",
                (false, _) => "--set",
            };
            let name = system.name();
            return Err(usage(
                format!("{option} needs a cluster file, but {name} is built in"),
                hint,
            ));
        };
        self.promises.iter().for_each(|guarantee| file.cluster.choose_guarantee(guarantee.clone()));
        let mut chosen = ChosenSettings::new();
        for (name, value) in &self.set {
            if chosen.insert(name.clone(), value.clone()).is_some_and(|earlier| earlier != *value) {
                return Err(usage(
                    format!("--set gives the setting `{name}` two values"),
                    "remove one of them; `squall compare` runs several values",
                ));
            }
        }
        file.cluster.choose_settings(chosen).map_err(|why| usage(format!("--set: {why}"), ""))
    }
}
