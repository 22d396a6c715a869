//! Carries what a command line chose from one version of a cluster file to another.

use crate::stores::cluster_file::ClusterFileSettings;

impl ClusterFileSettings {
    /// Takes over the sizes, the settings and `--flush-after-setup` from the plan's copy of this
    /// file. Roles and settings that no longer exist are skipped.
    ///
    /// # Errors
    /// If a setting has lost its chosen value.
    pub(crate) fn keep_choices_of(&mut self, earlier: &ClusterFileSettings) -> Result<(), String> {
        if !self.cluster.describes_existing_cluster() {
            self.nodes = earlier.nodes;
        }
        let mut sizes = earlier.role_sizes();
        sizes.retain(|(role, _)| self.cluster.role.contains_key(role));
        self.resize_roles(&sizes)?;
        self.cluster.usual.flush_after_setup |= earlier.cluster.usual.flush_after_setup;
        self.cluster.keep_protocol_choices_of(&earlier.cluster);
        if self.cluster.request_table() == earlier.cluster.request_table() {
            self.cluster.inferred_rules.clone_from(&earlier.cluster.inferred_rules);
        }
        let mut chosen = earlier.cluster.current_settings();
        chosen.retain(|name, _| {
            self.cluster.settings.values_of(name).is_ok() || self.cluster.is_client_setting(name)
        });
        self.cluster.choose_settings(chosen)
    }
}
