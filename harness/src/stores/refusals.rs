//! Words why a store lacks something, and how a cluster file can add it.

use squall_nemeses::Capability;
use squall_workloads::ClientFunction;

use super::SystemPlan;

impl SystemPlan {
    /// Checks that the store's protocol has the commands that `workload` needs.
    pub(crate) fn check_protocol_has(&self, workload: &str) -> Result<(), String> {
        self.file().map_or(Ok(()), |file| file.cluster.check_protocol_has(workload))
    }

    /// Says why `workload` cannot run, given that the clients lack `function`.
    pub(crate) fn explain_missing_operation(
        &self,
        function: ClientFunction,
        workload: &str,
    ) -> String {
        let name = self.name();
        match (self.file(), function) {
            (Some(_), ClientFunction::Cas) => format!(
                "`--cas` needs a client program (`client`) or a `cas` request, and `{name}` has neither"
            ),
            (Some(_), _) => format!(
                "the workload `{workload}` needs a client program (`client`), because a table of \
                 requests supports only registers"
            ),
            (None, ClientFunction::Cas) => format!("`{name}` does not support compare-and-set"),
            (None, _) => format!("`{name}` does not support the workload `{workload}`"),
        }
    }

    /// Names a store that has no deletes.
    pub(crate) fn name_without_deletes(&self) -> &'static str {
        match self.file() {
            Some(_) => "a cluster file without `http.delete`",
            None => self.name(),
        }
    }

    /// Says how the store could get the `missing` capabilities, if the user can do anything.
    pub(crate) fn advise_on_capabilities(&self, missing: &[Capability]) -> Option<&'static str> {
        self.file()?;
        let lacks = |need| missing.contains(&need);
        if lacks(Capability::Transfer) {
            Some("no field of a cluster file enables this fault")
        } else if lacks(Capability::Membership) || lacks(Capability::Grow) {
            Some("set `members`, `join`, `leave` and `leader` in the cluster file")
        } else if lacks(Capability::Leader) {
            Some("set `leader` in the cluster file so that Squall can find the leader")
        } else {
            None
        }
    }
}
