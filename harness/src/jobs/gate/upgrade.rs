//! Chooses the variants that a check of an upgrade runs, and compares them with their controls. A
//! control is the same run with only the old version.

use clap::ValueEnum;
use squall_checker::check::upgrade::{UpgradeRecord, describe_outage_limits};
use squall_checker::history::mark::UpgradeOutage;

use super::evaluate::{GateCheckMeasurements, GateOutcome, RequirementResult};
use super::file::{ExpectedVerdict, GateCheck};
use crate::jobs::measure::RunMeasurements;
use crate::plan::upgrade::UpgradeVariant::{self, Calm, Crash, FullStop};

/// The reason why a gate leaves out the full stop after its control.
pub(super) const NO_FULL_STOP: &str =
    "the old version alone does not restart from it with its data";

impl GateCheck {
    /// Returns each variant with the reason why the check does not run it. The result is empty if the
    /// check has no upgrade, or repeats a plan.
    fn variants_with_reasons(&self) -> Vec<(UpgradeVariant, Option<&'static str>)> {
        let planner = self.written_options().and_then(|it| it.planner()).ok();
        // Another build of Squall may not have the option.
        let planner = planner.filter(|it| it.options.plan.is_none() && self.squall.is_none());
        let Some((planner, store)) =
            planner.as_ref().and_then(|it| Some((it, it.upgraded_store()?)))
        else {
            return Vec::new();
        };
        let why_not = |variant| match planner.options.upgrade.upgrade_variant {
            Some(named) => (variant != named).then_some("`run` names another variant"),
            None if self.has_limits()
                && matches!(variant, FullStop | Crash)
                && store.why_not(Calm).is_none() =>
            {
                Some("limits on outages and latency assume that one node is down at a time")
            }
            None => store.why_not(variant),
        };
        UpgradeVariant::value_variants().iter().map(|it| (*it, why_not(*it))).collect()
    }

    /// Returns the variants that the check's runs take in turn.
    pub(crate) fn variants(&self) -> Vec<UpgradeVariant> {
        self.variants_with_reasons()
            .into_iter()
            .filter(|it| it.1.is_none())
            .map(|it| it.0)
            .collect()
    }

    pub(super) fn variant_of_run(&self, number: u32) -> Option<UpgradeVariant> {
        self.variants().into_iter().cycle().nth(number as usize)
    }

    /// Returns the check that makes only runs like the one with this 0-based `number`.
    pub(crate) fn for_run(&self, number: u32) -> GateCheck {
        let mut check = self.clone();
        if let Some(variant) =
            self.variant_of_run(number).filter(|_| !self.run.contains("--upgrade-variant"))
        {
            check.run += &format!(" --upgrade-variant={variant}");
        }
        check
    }

    /// Names the variants that the check leaves out.
    pub(crate) fn describe_omitted_variants(&self, has_no_full_stop: bool) -> Option<String> {
        let all = self
            .variants_with_reasons()
            .into_iter()
            .chain(has_no_full_stop.then_some((FullStop, Some(NO_FULL_STOP))));
        let omitted: Vec<String> =
            all.filter_map(|(it, why)| Some(format!("{it} ({})", why?))).collect();
        (!omitted.is_empty())
            .then(|| format!("upgrade variants not tested: {}", omitted.join("; ")))
    }
}

/// Returns whether the `control` of a full stop shows that the store cannot have one.
pub(super) fn rules_out_full_stop(control: &RunMeasurements) -> bool {
    let stages = control.upgrade.iter().flat_map(|it| &it.stages);
    let has_stopped = stages.clone().filter(|it| it.began_ns.is_some()).count() > 1;
    let is_stuck = stages.clone().any(|it| it.failure.is_some()) && !control.stalled;
    has_stopped && (control.violated == Some(true) || is_stuck)
}

fn runs_of(
    variant: UpgradeVariant,
    runs: &[RunMeasurements],
) -> impl Iterator<Item = (&RunMeasurements, &UpgradeRecord)> + Clone {
    let records = runs.iter().filter_map(|run| Some((run, run.upgrade.as_ref()?)));
    records.filter(move |it| it.1.variant == variant.to_string())
}

/// Requires a verdict for each variant, and writes throughout a calm upgrade. `of_violation` is
/// the outcome for a violation, which depends on the controls.
pub(super) fn check_variants(
    check: &GateCheck,
    runs: &GateCheckMeasurements,
    of_violation: GateOutcome,
) -> Vec<RequirementResult> {
    let mut variants = check.variants();
    variants.retain(|it| *it != FullStop || !runs.has_no_full_stop);
    let result = |variant: &UpgradeVariant| {
        let of_variant = runs_of(*variant, &runs.new).map(|it| it.0);
        let (outcome, found) = match of_variant.max_by_key(|run| run.violated) {
            Some(run @ RunMeasurements { violated: Some(true), violation_stage, .. }) => {
                let has_control_failed = runs.old.iter().any(|it| it.violated == Some(true));
                let is_shared = has_control_failed && runs.unshared_failure(run).is_none();
                let outcome = if is_shared { GateOutcome::Unknown } else { of_violation };
                (outcome, [&["a violation".into()], &violation_stage[..]].concat().join("; "))
            }
            Some(RunMeasurements { violated: Some(false), .. }) => {
                (GateOutcome::Passed, "no violation".into())
            }
            run => (
                GateOutcome::Unknown,
                run.and_then(|it| it.reason.clone())
                    .map_or("no verdict".into(), |why| format!("no verdict: {why}")),
            ),
        };
        RequirementResult::new(outcome, format!("a valid `{variant}` upgrade"), found)
    };
    // A check that expects a violation ends with the first.
    let verdicts = variants.iter().filter(|_| check.expect == ExpectedVerdict::Valid).map(result);
    verdicts.chain(check_calm_writes(runs)).collect()
}

/// Compares the outages of each role's leaders, and of its other nodes, with those of the control.
fn check_calm_writes(runs: &GateCheckMeasurements) -> Option<RequirementResult> {
    let in_control = runs_of(Calm, &runs.old).flat_map(|it| &it.1.outages);
    // The margin keeps a store that always needs about the limit from failing by chance.
    let must_serve = |outage: &UpgradeOutage| {
        let is_alike =
            |it: &&UpgradeOutage| (&it.role, it.was_leader) == (&outage.role, outage.was_leader);
        let is_quick = |it: &UpgradeOutage| it.served_ms.is_some_and(|ms| 2 * ms <= it.limit_ms);
        in_control.clone().filter(is_alike).map(is_quick).min() == Some(true)
    };
    let outages =
        runs_of(Calm, &runs.new).flat_map(|(run, it)| it.outages.iter().map(move |it| (run, it)));
    let compared: Vec<_> = outages.filter(|it| must_serve(it.1)).collect();
    let unserved =
        compared.iter().filter(|it| it.1.served_ms.is_none()).min_by_key(|it| it.0.stalled);
    let (outcome, found) = match unserved {
        None if runs_of(Calm, &runs.new).next().is_none() => return None,
        None if compared.is_empty() => (
            GateOutcome::Passed,
            "that the old version acknowledged none either, or the run has no client".into(),
        ),
        None => (GateOutcome::Passed, format!("some in all {} outages", compared.len())),
        Some((run, outage @ UpgradeOutage { node, limit_ms, .. })) => {
            let found = format!("none in the {} s for which {node} was down", limit_ms / 1_000);
            match run.stalled {
                true => (GateOutcome::Unknown, format!("{found}, but the machine stalled")),
                false => {
                    (GateOutcome::Failed, format!("{found}; {}", describe_outage_limits(outage)))
                }
            }
        }
    };
    let asked = "acknowledged writes while each node is down in a calm upgrade, as with only the old version";
    Some(RequirementResult::new(outcome, asked, found))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::evaluate::evaluate_check;
    use super::*;

    fn check(run: &str) -> GateCheck {
        GateCheck {
            run: format!("raft --upgrade-from /old {run}"),
            runs: Some(1),
            ..Default::default()
        }
    }

    /// Returns a valid run in which the store served after `served_ms` without its leader.
    fn run(variant: UpgradeVariant, served_ms: Option<u64>) -> RunMeasurements {
        let outage = json!({"node": "n2", "role": "", "was_leader": true, "served_ms": served_ms, "limit_ms": 10_000});
        let stages =
            ["old", "new"].map(|it| json!({"name": it, "began_ns": 1, "is_verified": true}));
        let record = json!({"variant": variant, "stages": stages, "first_fault": 0, "outages": [outage], "untested": []});
        RunMeasurements {
            violated: Some(false),
            upgrade: serde_json::from_value(record).unwrap(),
            ..Default::default()
        }
    }

    #[test]
    fn only_a_failure_that_the_control_shares_is_not_blamed_on_the_upgrade() {
        let failed = |names: &[&str]| RunMeasurements {
            violated: Some(true),
            failures: names.iter().map(|it| crate::stored::failure_names::parse_name(it)).collect(),
            ..run(Calm, Some(1))
        };
        let (known, new) = ("raft: crash: panic: a in a.go:f", "raft: crash: panic: b in a.go:g");
        for (names, outcome) in [
            (&[known][..], GateOutcome::Unknown),
            (&[new], GateOutcome::Failed),
            (&[known, new], GateOutcome::Failed),
        ] {
            let runs = GateCheckMeasurements {
                new: vec![failed(names)],
                old: vec![failed(&[known])],
                ..Default::default()
            };
            assert_eq!(
                evaluate_check(&check("--upgrade-variant calm"), &runs).0,
                outcome,
                "{names:?}"
            );
        }
    }

    #[test]
    fn a_check_runs_each_variant_that_applies_and_names_the_others() {
        let all = check("--faults kill");
        assert_eq!((all.n_runs(), all.describe_omitted_variants(false)), (4, None));
        let faults = |number| {
            all.for_run(number).run_options(1, super::super::TestedVersion::New).test.faults
        };
        assert_eq!(
            [0, 1, 2, 3, 4].map(|it| faults(it).is_some()),
            [true, false, false, true, true]
        );
        assert!(
            all.describe_omitted_variants(true).unwrap().contains("full-stop (the old version")
        );
        let limited = GateCheck { max_outage_ms: Some(900.0), ..check("") };
        assert_eq!(limited.variants(), [UpgradeVariant::Mixed, Calm]);
        assert!(limited.describe_omitted_variants(false).unwrap().contains("crash (limits"));
        assert_eq!(check("--upgrade-variant crash").variants(), [Crash]);
    }

    #[test]
    fn a_calm_upgrade_must_serve_where_its_control_does_unless_the_machine_stalled() {
        for (control_ms, served_ms, stalled, expected) in [
            (Some(500), Some(9_000), false, GateOutcome::Passed),
            (Some(500), None, false, GateOutcome::Failed),
            (Some(500), None, true, GateOutcome::Unknown),
            (Some(9_000), None, false, GateOutcome::Passed),
            (None, None, false, GateOutcome::Passed),
        ] {
            let (new, old) = (
                vec![RunMeasurements { stalled, ..run(Calm, served_ms) }],
                vec![run(Calm, control_ms)],
            );
            let runs = GateCheckMeasurements { new, old, ..Default::default() };
            let (outcome, results) = evaluate_check(&check("--upgrade-variant calm"), &runs);
            assert_eq!(outcome, expected, "{results:?}");
            let interrupted = GateCheckMeasurements { is_interrupted: true, ..runs };
            assert_eq!(
                evaluate_check(&check(""), &interrupted).0,
                expected.max(GateOutcome::Unknown)
            );
        }
    }

    #[test]
    fn a_variant_without_a_verdict_keeps_the_check_from_passing() {
        let all: Vec<_> = check("").variants().into_iter().map(|it| run(it, Some(1))).collect();
        let outcome = |new| {
            evaluate_check(
                &check(""),
                &GateCheckMeasurements { new, old: all.clone(), ..Default::default() },
            )
            .0
        };
        assert_eq!(outcome(all.clone()), GateOutcome::Passed);
        for index in 0..all.len() {
            let mut new = all.clone();
            new[index].violated = None;
            assert_eq!(outcome(new), GateOutcome::Unknown);
        }
    }

    #[test]
    fn only_a_control_that_fails_after_the_stop_rules_out_the_full_stop() {
        let mut control = run(FullStop, None);
        assert!(!rules_out_full_stop(&RunMeasurements { violated: None, ..control.clone() }));
        control.violated = Some(true);
        assert!(rules_out_full_stop(&control));
        control.upgrade.as_mut().unwrap().stages[1].began_ns = None;
        assert!(!rules_out_full_stop(&control));
    }
}
