//! Describes a plan's workloads in the history header.

use serde_json::{Map, Value};
use squall_checker::check::evidence::OBJECTS_FIELD;
use squall_checker::history::mark::MODEL;
use squall_checker::history::parts::{PARTS, WorkloadPart};

use crate::codec;
use crate::plan::{GUARANTEED_LEVEL_FIELD, Plan, WorkloadPlan};

/// Header field that lists the indices of the clients that are pinned to their nodes.
pub(crate) const PINNED_CLIENTS_FIELD: &str = "posted";

impl Plan {
    /// Returns each workload with two ranges of client indices: its clients and its final readers.
    /// `n_total` counts both.
    pub(crate) fn client_ranges_by_part(
        &self,
        n_total: u32,
    ) -> Vec<(&WorkloadPlan, [(u64, u64); 2])> {
        let all = self.workload.parts();
        let n_clients = u64::from(self.workload.clients());
        let n_readers = (u64::from(n_total) - n_clients) / all.len() as u64;
        let mut first = 0;
        let with_ranges = |(index, workload): (u64, _)| {
            let clients = (first, first + u64::from(WorkloadPlan::clients(workload)));
            let readers = n_clients + index * n_readers;
            first = clients.1;
            (workload, [clients, (readers, readers + n_readers)])
        };
        (0..).zip(all).map(with_ranges).collect()
    }

    /// Returns the header fields that describe the workloads. Workloads with the same name share a
    /// model and are merged; if only one remains, the header is that of a single workload.
    pub(in crate::plan) fn workload_header_fields(
        &self,
        client_indices: u32,
    ) -> Map<String, Value> {
        let mut parts: Vec<WorkloadPart> = Vec::new();
        for (workload, client_indices) in self.client_ranges_by_part(client_indices) {
            let name = workload.name();
            match parts.iter_mut().find(|part| part.workload == name) {
                Some(part) => part.seats.extend(client_indices),
                None => parts.push(WorkloadPart {
                    workload: name.into(),
                    seats: client_indices.into(),
                    unpromised: !self.system.settings().has_guarantee_for(name),
                    says: self.object_header_fields(workload),
                }),
            }
        }
        let mut fields = self.object_header_fields(&self.workload);
        if let WorkloadPlan::Mixed(mixed) = &self.workload {
            let pinned = mixed
                .0
                .iter()
                .zip(mixed.client_ranges())
                .filter(|(mixed_part, _)| mixed_part.posted);
            let client_indices: Vec<u32> = pinned.flat_map(|(_, clients)| clients).collect();
            fields.extend(
                (!client_indices.is_empty())
                    .then(|| (PINNED_CLIENTS_FIELD.to_owned(), client_indices.into())),
            );
        }
        match &parts[..] {
            [only] if !only.unpromised => {
                if only.workload != self.workload.name() {
                    fields.insert(MODEL.to_owned(), only.workload.clone().into());
                }
                fields.extend(only.says.clone());
            }
            _ => drop(fields.insert(PARTS.to_owned(), codec::to_value(&parts))),
        }
        fields
    }

    /// Returns the header fields that describe one workload's objects and guarantees.
    fn object_header_fields(&self, workload: &WorkloadPlan) -> Map<String, Value> {
        let settings = self.system.settings();
        let mut fields = Map::new();
        if let Some(kind) = workload.transactions() {
            let level = settings.isolation_level_for(workload.name());
            fields.extend(level.map(|level| (GUARANTEED_LEVEL_FIELD.to_owned(), level.into())));
            fields.extend(kind.total().map(|total| ("total".to_owned(), total.into())));
        }
        fields.extend(
            workload.object_kind().map(|kind| (OBJECTS_FIELD.to_owned(), codec::to_value(&kind))),
        );
        fields.extend(settings.workload_header_fields(workload.name()));
        fields
    }
}
