//! What the header of a history holds of its plan.

use anyhow::Result;
use serde_json::Value;

use super::Plan;
use crate::codec;
use crate::exit::usage;

/// Field of a history's header that holds the plan of its run, but for the schedule: that is in the
/// history, as it came to be.
pub(crate) const PLAN: &str = "plan";

/// What the format of a plan is called there: a file that says `squall_plan` is taken for a plan.
const FORMAT_THERE: &str = "format";
const FORMAT_OF_PLANS: &str = "squall_plan";

impl Plan {
    /// What the header of a history holds of this plan, so that the history alone is enough to make
    /// its run again. The faults stand there as they came to be. `None` if operations are repeated
    /// one by one: they stand there, too.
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

    /// The plan that [`Plan::settings`] gave.
    ///
    /// # Errors
    /// A usage error that says what is wrong in it.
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
