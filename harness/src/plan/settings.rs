//! Embeds a plan's settings in the history header, and reads them back.

use anyhow::Result;
use serde_json::Value;

use super::Plan;
use crate::codec;
use crate::exit::usage;

/// History header field that holds the run's plan, without the schedule; the history itself records
/// the faults.
pub(crate) const PLAN: &str = "plan";

/// Name of the format field in the header. It is renamed because a file that contains `squall_plan`
/// is detected as a plan.
const FORMAT_THERE: &str = "format";
const FORMAT_OF_PLANS: &str = "squall_plan";

impl Plan {
    /// Returns this plan without its schedule, for the history header, so that the history alone
    /// suffices to repeat the run. Returns `None` for a scripted plan, whose operations are in the
    /// history.
    pub(crate) fn settings(&self) -> Option<Value> {
        if !self.script.is_empty() {
            return None;
        }
        let settings = Plan { schedule: Vec::new(), ..self.clone() };
        let mut settings = codec::value(&settings);
        let fields = settings.as_object_mut()?;
        let format = fields.remove(FORMAT_OF_PLANS)?;
        fields.insert(FORMAT_THERE.into(), format);
        Some(settings)
    }

    /// Parses the plan that [`Plan::header_settings`] stored in a history header.
    ///
    /// # Errors
    /// A usage error if the stored plan is invalid.
    pub(crate) fn of_settings(mut settings: Value) -> Result<Plan> {
        if let Some(fields) = settings.as_object_mut()
            && let Some(format) = fields.remove(FORMAT_THERE)
        {
            fields.insert(FORMAT_OF_PLANS.into(), format);
        }
        Plan::from_json(&settings.to_string()).map_err(|error| {
            usage(format!("cannot read the plan stored in this history: {error}"), "")
        })
    }
}
