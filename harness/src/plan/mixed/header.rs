//! Describes a plan's workloads in the history header.

use serde_json::{Map, Value};
use squall_checker::history::mark::MODEL;
use squall_checker::history::parts::{PARTS, Part};
use squall_checker::judge::account::OBJECTS;

use crate::codec;
use crate::plan::{PROMISES, Plan, WorkloadPlan};

/// Header field that lists the indices of the clients that are pinned to their nodes.
pub(crate) const POSTED: &str = "posted";

impl Plan {
    /// Returns each workload with two ranges of client indices: its clients and its final readers.
    /// `n_total` counts both.
    pub(crate) fn seats_of_parts(&self, seats: u32) -> Vec<(&WorkloadPlan, [(u64, u64); 2])> {
        let all = self.workload.parts();
        let n_clients = u64::from(self.workload.clients());
        let n_readers = (u64::from(seats) - n_clients) / all.len() as u64;
        let mut first = 0;
        let of = |(place, workload): (u64, _)| {
            let clients = (first, first + u64::from(WorkloadPlan::clients(workload)));
            let readers = n_clients + place * n_readers;
            first = clients.1;
            (workload, [clients, (readers, readers + n_readers)])
        };
        (0..).zip(all).map(of).collect()
    }

    /// Returns the header fields that describe the workloads. Workloads with the same name share a
    /// model and are merged; if only one remains, the header is that of a single workload.
    pub(in crate::plan) fn says_of_workloads(&self, seats: u32) -> Map<String, Value> {
        let mut parts: Vec<Part> = Vec::new();
        for (workload, seats) in self.seats_of_parts(seats) {
            let name = workload.name();
            match parts.iter_mut().find(|part| part.workload == name) {
                Some(part) => part.seats.extend(seats),
                None => parts.push(Part {
                    workload: name.into(),
                    seats: seats.into(),
                    unpromised: !self.system.settings().promises_anything_of(name),
                    says: self.says_of(workload),
                }),
            }
        }
        let mut says = self.says_of(&self.workload);
        if let WorkloadPlan::Mixed(mixed) = &self.workload {
            let posted = mixed.0.iter().zip(mixed.clients()).filter(|(strand, _)| strand.posted);
            let seats: Vec<u32> = posted.flat_map(|(_, clients)| clients).collect();
            says.extend((!seats.is_empty()).then(|| (POSTED.to_owned(), seats.into())));
        }
        match &parts[..] {
            [only] if !only.unpromised => {
                if only.workload != self.workload.name() {
                    says.insert(MODEL.to_owned(), only.workload.clone().into());
                }
                says.extend(only.says.clone());
            }
            _ => drop(says.insert(PARTS.to_owned(), codec::value(&parts))),
        }
        says
    }

    /// Returns the header fields that describe one workload's objects and guarantees.
    fn says_of(&self, workload: &WorkloadPlan) -> Map<String, Value> {
        let settings = self.system.settings();
        let mut says = Map::new();
        if let Some(kind) = workload.transactions() {
            let level = settings.promises_of(workload.name());
            says.extend(level.map(|level| (PROMISES.to_owned(), level.into())));
            says.extend(kind.total().map(|total| ("total".to_owned(), total.into())));
        }
        says.extend(workload.object_kind().map(|kind| (OBJECTS.to_owned(), codec::value(&kind))));
        says.extend(settings.says_of_objects(workload.name()));
        says
    }
}
