//! Embeds a plan in its run's history, and reads it back.

use anyhow::Result;
use serde::de::DeserializeOwned;
use serde_json::Value;
use squall_checker::history::History;
use squall_checker::history::mark::{PLANNED_FAULTS, PLANNED_OPERATIONS};

use super::RunPlan;
use crate::codec;
use crate::exit::usage;

/// History header field that holds the run's plan, without the schedule; the history itself records
/// the faults.
pub(crate) const PLAN_FIELD: &str = "plan";

/// Field that holds the plan's format version inside a history header. A plan file calls this field
/// `squall_plan`, but a history that contained that name would be mistaken for a plan file.
const HEADER_FORMAT_FIELD: &str = "format";
const PLAN_FORMAT_FIELD: &str = "squall_plan";

const ENTRIES_PER_EVENT: usize = 200;

fn read_entries<T: DeserializeOwned>(history: &History, event: &str) -> Vec<T> {
    let parts =
        history.harness_events(event).filter_map(|it| codec::from_value::<Vec<T>>(&it.value).ok());
    parts.flatten().collect()
}

impl RunPlan {
    /// Returns the harness events that hold the lists which are too long for the header.
    pub(crate) fn history_events(&self) -> impl Iterator<Item = (&'static str, Value)> {
        let faults = self
            .schedule
            .chunks(ENTRIES_PER_EVENT)
            .map(|it| (PLANNED_FAULTS, codec::to_value(&it)));
        let operations = self
            .script
            .chunks(ENTRIES_PER_EVENT)
            .map(|it| (PLANNED_OPERATIONS, codec::to_value(&it)));
        faults.chain(operations)
    }

    /// Returns the plan that a run executed, if its history holds one.
    pub(crate) fn recorded_in(history: &History) -> Option<Result<RunPlan>> {
        let settings = history.header.as_ref()?.extra.get(PLAN_FIELD)?;
        Some(RunPlan::from_header_settings(settings.clone()).map(|mut plan| {
            plan.schedule = read_entries(history, PLANNED_FAULTS);
            plan.script = read_entries(history, PLANNED_OPERATIONS);
            plan.require_operations_tested_in(history);
            plan
        }))
    }

    /// Returns the plan without its schedule and its script.
    pub(crate) fn header_settings(&self) -> Option<Value> {
        let settings = RunPlan { schedule: Vec::new(), script: Vec::new(), ..self.clone() };
        let mut settings = codec::to_value(&settings);
        let fields = settings.as_object_mut()?;
        let format = fields.remove(PLAN_FORMAT_FIELD)?;
        fields.insert(HEADER_FORMAT_FIELD.into(), format);
        Some(settings)
    }

    /// Parses the plan that [`RunPlan::header_settings`] stored in a history header.
    ///
    /// # Errors
    /// A usage error if the stored plan is invalid.
    pub(crate) fn from_header_settings(mut settings: Value) -> Result<RunPlan> {
        if let Some(fields) = settings.as_object_mut()
            && let Some(format) = fields.remove(HEADER_FORMAT_FIELD)
        {
            fields.insert(PLAN_FORMAT_FIELD.into(), format);
        }
        RunPlan::from_json(&settings.to_string()).map_err(|error| {
            usage(format!("cannot read the plan stored in this history: {error}"), "")
        })
    }
}
