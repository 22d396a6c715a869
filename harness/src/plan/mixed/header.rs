//! Describes a plan's workloads in the history header.

use squall_checker::history::mark::{
    ConcurrentWorkload, HistoryHeader, WorkloadParts, WorkloadSettings,
};

use crate::plan::{RunPlan, RunWorkload};

impl RunPlan {
    /// Returns each workload with two half-open ranges of client indices. The first range has the
    /// clients that run the workload, and the second those that do its final reads.
    /// `n_client_indices` is the total of both kinds over all workloads, plus the aimed clients.
    pub(crate) fn client_ranges_by_workload(
        &self,
        n_client_indices: u32,
    ) -> Vec<(&RunWorkload, [(u64, u64); 2])> {
        let all = self.workload.component_workloads();
        let n_clients = u64::from(self.workload.clients());
        let n_readers = u64::from(n_client_indices - self.n_aimed_clients()) - n_clients;
        let n_readers = n_readers / all.len() as u64;
        let mut first = 0;
        let with_ranges = |(index, workload): (u64, _)| {
            let clients = (first, first + u64::from(RunWorkload::clients(workload)));
            let readers = n_clients + index * n_readers;
            first = clients.1;
            (workload, [clients, (readers, readers + n_readers)])
        };
        (0..).zip(all).map(with_ranges).collect()
    }

    /// Adds the plan's workloads to `header`. Workloads with the
    /// same name are merged, because they use the same model. If only one remains, the header does
    /// not mention a mix.
    pub(in crate::plan) fn describe_workloads(
        &self,
        header: &mut HistoryHeader,
        n_client_indices: u32,
    ) {
        let mut parts: Vec<ConcurrentWorkload> = Vec::new();
        for (workload, n_client_indices) in self.client_ranges_by_workload(n_client_indices) {
            let name = workload.name();
            match parts.iter_mut().find(|part| part.workload == name) {
                Some(part) => part.seats.extend(n_client_indices),
                None => parts.push(ConcurrentWorkload {
                    workload: name.into(),
                    seats: n_client_indices.into(),
                    unpromised: !self.system.settings().promise_for(name).is_claimed,
                    unlisted: self.system.settings().promise_for(name).is_omitted,
                    named: self.names_workload(name),
                    settings: self.checker_settings(workload),
                }),
            }
        }
        header.settings = self.checker_settings(&self.workload);
        let mut pinned: Vec<u32> = Vec::new();
        if let RunWorkload::Mixed(mixed) = &self.workload {
            let parts = mixed.0.iter().zip(mixed.client_ranges());
            pinned.extend(parts.filter(|(part, _)| part.posted).flat_map(|(_, clients)| clients));
        }
        if let Some(aimed) = self.aimed_client_layout(n_client_indices).map(|layout| layout.all()) {
            parts[0].seats.push((aimed.start.into(), aimed.end.into()));
            pinned.extend(aimed);
        }
        for group in self.aimed_client_groups(n_client_indices) {
            let name = self.workload.component_workloads()[group.workload].name();
            for part in parts.iter_mut().filter(|part| part.workload == name) {
                part.seats.push((group.clients.start.into(), group.clients.end.into()));
            }
            pinned.extend(group.clients);
        }
        header.posted = pinned.into_iter().map(u64::from).collect();
        match &parts[..] {
            [only] if !only.unpromised => {
                if only.workload != self.workload.name() {
                    header.settings.model = Some(only.workload.clone());
                }
                header.settings = only.settings.clone().or(header.settings.clone());
            }
            _ => header.parts = Some(WorkloadParts::Listed(parts)),
        }
    }

    /// Returns how to check one workload, such as its data type and isolation level.
    fn checker_settings(&self, workload: &RunWorkload) -> WorkloadSettings {
        let promise = self.system.settings().promise_for(workload.name());
        let mut settings = promise.settings;
        if let Some(kind) = workload.transaction_workload_kind() {
            settings.promises = promise.isolation_level;
            settings.total = kind.total_balance();
        }
        settings.objects = workload.object_kind_for_final_reads();
        settings
    }
}
