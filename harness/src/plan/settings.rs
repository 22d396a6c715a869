//! Embeds a plan in its run's history, and reads it back.

use std::fmt::Display;

use anyhow::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;

use super::RunPlan;
use super::recorded::RecordedPlan;
use crate::support::codec;
use crate::support::exit::usage;

/// Field that holds the plan's format version inside a history header. A plan file calls this field
/// `squall_plan`, but a history that contained that name would be mistaken for a plan file.
const HEADER_FORMAT_FIELD: &str = "format";
const PLAN_FORMAT_FIELD: &str = "squall_plan";

const ENTRIES_PER_EVENT: usize = 200;

fn write_entries<T: Serialize>(entries: &[T]) -> impl Iterator<Item = Vec<Value>> {
    entries.chunks(ENTRIES_PER_EVENT).map(|part| part.iter().map(codec::to_value).collect())
}

fn read_entries<T: DeserializeOwned>(entries: &[Value]) -> Result<Vec<T>> {
    entries.iter().map(|entry| codec::from_value(entry).map_err(unreadable_plan)).collect()
}

fn unreadable_plan(error: impl Display) -> anyhow::Error {
    usage(format!("cannot read the plan stored in this history: {error}"), "")
}

impl RunPlan {
    /// Returns the harness events that hold the lists which are too long for the header.
    pub(crate) fn history_events(&self) -> impl Iterator<Item = HarnessEvent> {
        let faults = write_entries(&self.schedule).map(HarnessEvent::PlannedFaults);
        faults.chain(write_entries(&self.script).map(HarnessEvent::PlannedOperations))
    }

    /// Returns the plan that a run executed, if its history holds one.
    pub(crate) fn recorded_in(history: &History) -> Option<Result<RunPlan>> {
        let plan = RecordedPlan::from_header(history.header.as_ref()?)?.whole();
        Some(plan.map_err(unreadable_plan).and_then(|plan| plan.clone().with_entries_of(history)))
    }

    fn with_entries_of(mut self, history: &History) -> Result<RunPlan> {
        for (_, event) in history.events() {
            match event {
                HarnessEvent::PlannedFaults(part) => self.schedule.extend(read_entries(part)?),
                HarnessEvent::PlannedOperations(part) => self.script.extend(read_entries(part)?),
                _ => {}
            }
        }
        self.adopt_findings_of(history);
        Ok(self)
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
    /// A message that says why the stored plan is invalid.
    pub(super) fn from_header_settings(mut settings: Value) -> Result<RunPlan, String> {
        if let Some(fields) = settings.as_object_mut()
            && let Some(format) = fields.remove(HEADER_FORMAT_FIELD)
        {
            fields.insert(PLAN_FORMAT_FIELD.into(), format);
        }
        RunPlan::from_json(&settings.to_string())
    }
}
