//! Relates a violation to the stages and the version changes of an upgrade.

use squall_checker::check::upgrade::describe_stage_limit;
use squall_checker::check::{CheckResult, ViolationClass};
use squall_checker::escape::printable;
use squall_checker::history::timeline::InjectionRecord;

use super::fault::{RunFaults, ViolationSite, end_ns, is_on_node, start_ns};
use crate::support::console::formatting::plural;

/// Maximum length of the list of version changes, in characters.
const CHANGES_CHARS_MAX: usize = 300;

fn version_change(fault: &InjectionRecord) -> Option<&str> {
    fault.resolved.as_ref()?.version_change()
}

impl<'a> RunFaults<'a> {
    /// Returns the last version change before a violation, if possible on one of its nodes. Returns
    /// `None` if any fault but the upgrade's restarts has come since, or since the data was intact.
    pub(super) fn version_change_behind(
        &self,
        site: &ViolationSite<'_>,
    ) -> Option<&'a InjectionRecord> {
        let upgrade = self.upgrade.as_ref()?;
        let stage_ns = upgrade.stage_at(site.found_ns)?.began_ns?;
        let is_involved = |it: &InjectionRecord| {
            site.nodes.iter().chain(&site.other_nodes).any(|node| is_on_node(it, node))
        };
        let changes = self.begun_by(site.found_ns).filter(|it| version_change(it).is_some());
        let change =
            changes.max_by_key(|it| (start_ns(it).0 >= stage_ns, is_involved(it), start_ns(it)))?;
        let since_ns = start_ns(change).0.min(site.intact_ns);
        let is_restart = |it: &InjectionRecord| {
            it.id >= upgrade.first_fault && (it.kind == "restart" || version_change(it).is_some())
        };
        let mut others = self.begun_by(site.found_ns).filter(|it| !is_restart(it));
        others.all(|it| end_ns(it).0 < since_ns).then_some(change)
    }

    /// Names the stage in which a violation first showed, at `found_ns`, with its version changes so far. For
    /// a node that did not start, it says how to declare a limit.
    pub(super) fn describe_stage(&self, found_ns: u64, result: &CheckResult) -> Vec<String> {
        let Some(stage) = self.upgrade.as_ref().and_then(|it| it.stage_at(found_ns)) else {
            return Vec::new();
        };
        let in_stage =
            || self.begun_by(found_ns).filter(|it| Some(start_ns(it).0) >= stage.began_ns);
        let mut changes: Vec<String> =
            in_stage().filter_map(version_change).map(Into::into).collect();
        let first_fault = self.upgrade.as_ref().map_or(0, |it| it.first_fault);
        let crashes =
            in_stage().filter(|it| it.id >= first_fault && ["kill", "power"].contains(&&*it.kind));
        let n_crashes = crashes.count() as u64;
        changes.extend(
            (n_crashes > 0).then(|| format!("the first start had {}", plural(n_crashes, "crash"))),
        );
        let changes = changes.join("; ");
        let after = if changes.is_empty() { "" } else { ", after " };
        let changes = printable(&changes, CHANGES_CHARS_MAX);
        let class = result.most_severe_finding().and_then(|finding| finding.class);
        let may_be_refusal =
            matches!(class, Some(ViolationClass::Crash | ViolationClass::Liveness));
        let mut limit = Vec::new();
        if may_be_refusal {
            limit.extend(describe_stage_limit(&stage.name));
            let was_killed = |it: &InjectionRecord| {
                it.resolved.as_ref().is_some_and(|receipt| receipt.back_end() == Some("sigkill"))
            };
            if in_stage().any(|it| version_change(it).is_some() && was_killed(it)) {
                limit.push("a node was killed before it changed its version; if the store forbids that, add `upgrade.clean_stop = true`".into());
            }
        }
        let line = format!(
            "a violation first showed in the upgrade's stage `{}`{after}{changes}",
            stage.name
        );
        let forced = self.upgrade.as_ref().and_then(|it| it.describe_forced_stops());
        [line].into_iter().chain(forced).chain(limit).collect()
    }
}
