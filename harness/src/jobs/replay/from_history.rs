//! Builds the plan that replays a history.
//!
//! Squall's histories hold their plan. For another tool's history, or if the user changes options, the
//! plan comes from the options, and gets the recorded operations and faults.

use anyhow::Result;
use squall_checker::history::History;
use squall_checker::history::mark::RunPhase;
use squall_checker::history::timeline::Timeline;

use super::omissions::ReplayOmissions;
use super::translate::clock::ReplayClock;
use super::translate::nemesis::NemesisLog;
use super::translate::nodes::RecordedNodes;
use super::translate::requests::{RecordedLoad, ScriptableWorkload};
use crate::plan::options::overrides::{
    FAULT_OPTIONS, LOAD_OPTIONS, ReplayOverrides, describe_changed_settings,
    with_option_if_possible,
};
use crate::plan::options::run_options::RunOptions;
use crate::plan::{BANK_OPENING_BALANCE, MIXED, RunPlan, RunTiming};
use crate::support::console::formatting::plural;
use crate::support::exit::usage;

const NS_PER_MS: u64 = 1_000_000;

/// The time after the last event of another tool's history. Earlier heals may delay its last fault.
const SLACK_MS: u64 = 1_000;

/// A plan reconstructed from a history.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ReconstructedPlan {
    pub(crate) plan: RunPlan,
    pub(crate) omissions: ReplayOmissions,
    /// Whether it is the plan of the run that the history records.
    pub(crate) is_original: bool,
}

/// Reconstructs the plan that replays `history`. `args` are the user's options for `squall run`,
/// which override the settings in the history.
///
/// # Errors
/// Returns a usage error if neither the history nor `args` names a system that can replay it.
pub(crate) fn reconstruct_plan(history: &History, args: &[String]) -> Result<ReconstructedPlan> {
    let mut timeline = history.timeline().clone();
    if NemesisLog::is_exported_by_squall(history) {
        timeline.injections.clear();
    }
    let mut builder = ReplayBuilder {
        history,
        timeline,
        overrides: ReplayOverrides::parse(args)?,
        omissions: ReplayOmissions::default(),
    };
    let stored = RunPlan::recorded_in(history);
    let is_original = args.is_empty() && matches!(stored, Some(Ok(_)));
    let plan = match stored {
        Some(Ok(plan)) if is_original => builder.with_own_faults(plan),
        Some(Err(unread)) if builder.overrides.merge(history, None).is_err() => return Err(unread),
        stored => builder.plan_from_options(stored.and_then(Result::ok))?,
    };
    plan.validate().map_err(|error| {
        usage(format!("the plan reconstructed from this history is invalid: {error}"), "")
    })?;
    Ok(ReconstructedPlan { plan, omissions: builder.omissions, is_original })
}

struct ReplayBuilder<'a> {
    history: &'a History,
    timeline: Timeline,
    overrides: ReplayOverrides,
    omissions: ReplayOmissions,
}

impl<'a> ReplayBuilder<'a> {
    /// Repeats the faults that Squall injected. A run that got to none keeps its schedule.
    fn with_own_faults(&mut self, mut plan: RunPlan) -> RunPlan {
        if plan.schedule.is_empty() && plan.scenario.is_none() {
            let unread = plan.infer_schedule(self.history, &self.timeline);
            self.omissions
                .essential
                .extend(unread.iter().map(|it| format!("{it}, whose record cannot be read")));
        }
        let replay = plan.replay(self.history);
        if replay.schedule.is_empty() { plan } else { replay }
    }

    fn has_new_faults(&self) -> bool {
        self.overrides.given.test.faults.is_some()
    }

    fn plan_from_options(&mut self, stored: Option<RunPlan>) -> Result<RunPlan> {
        let mut options = self.overrides.merge(self.history, stored.as_ref())?;
        let nemesis = NemesisLog::read(self.history);
        let nodes = RecordedNodes::read(self.history, &nemesis);
        let mut load = self.read_load(&mut options)?;
        let mut clock = self.recorded_clock(load.as_ref(), &nemesis);
        let mut plan = self.generate_plan(options, load.as_ref(), (&nodes, &nemesis), &clock)?;
        if let Some(stored) = &stored {
            self.restore_settings(&mut plan, stored);
        }
        match &mut load {
            Some(load) => self.add_script(&mut plan, load, &nodes, &mut clock),
            None => self.restore_workload(&mut plan, stored.as_ref()),
        }
        plan.adopt_findings_of(self.history);
        if self.has_new_faults() {
            let n_recorded = nemesis.count() + self.timeline.injected().count() as u64;
            if n_recorded > 0 {
                self.omissions.essential.push(format!(
                    "{}, which `--faults` replaces",
                    plural(n_recorded, "recorded fault")
                ));
            }
            return Ok(plan);
        }
        self.note_unused(&FAULT_OPTIONS, "`--faults` is not given");
        if let Some(scenario) = stored.as_ref().and_then(|it| it.scenario.as_ref()) {
            let plan = plan.with_scenario(scenario.lines.clone());
            return plan.map_err(|why| usage(format!("the run's scenario: {why}"), ""));
        }
        plan.schedule.clear();
        if self.timeline.injections.is_empty() {
            if nemesis.count() == 0 && self.history.header.is_none() {
                self.omissions.minor.push("it has no faults, as the history records none; `--faults` after `--` adds some".into());
            }
            nemesis.add_to_schedule(&mut plan, &nodes, &clock, &mut self.omissions);
            return Ok(plan);
        }
        plan.schedule = stored.map(|it| it.schedule).unwrap_or_default();
        plan.request_scheduled_kinds();
        let plan = self.with_own_faults(plan);
        Ok(self.without_impossible_faults(plan))
    }

    fn note_unused(&mut self, options: &[&str], why: &str) {
        self.omissions.minor.extend(self.overrides.describe_unused(options, why));
    }

    /// Chooses the workload, and returns its recorded requests unless it has to generate new ones.
    fn read_load(&mut self, options: &mut RunOptions) -> Result<Option<RecordedLoad<'a>>> {
        let header = self.history.header.as_ref();
        // The operations of a mix can be replayed one by one if they all belong to one model.
        let recorded = header.and_then(|header| match &*header.workload {
            "" => None,
            MIXED => Some(header.settings.model.as_deref().unwrap_or(MIXED)),
            name => Some(name),
        });
        let name = options.test.workload.clone().or(recorded.map(str::to_owned));
        options.test.workload.clone_from(&name);
        let Ok(workload) = name.map(|it| it.parse::<ScriptableWorkload>()).transpose() else {
            return Ok(None);
        };
        let end_ns = self.timeline.phase_began_ns(RunPhase::Final).unwrap_or(u64::MAX);
        let load = RecordedLoad::read(self.history, end_ns, workload);
        options.test.workload = Some(load.workload.to_string());
        if load.times_ns().is_empty() && header.is_none() {
            load.list_omissions(&mut self.omissions);
            self.omissions.print();
            return Err(usage(
                "this history has no operation that can be replayed",
                "Squall replays registers, sets, counters, banks, and transactions on lists and registers; \
                 map other names to their operations, as in `--fields add=write-set`",
            ));
        }
        Ok(Some(load))
    }

    fn recorded_clock(
        &mut self,
        load: Option<&RecordedLoad<'_>>,
        nemesis: &NemesisLog,
    ) -> ReplayClock {
        let mut times_ns = load.map(RecordedLoad::times_ns).unwrap_or_default();
        times_ns.extend(nemesis.times_ns().chain(self.timeline.phase_began_ns(RunPhase::WarmUp)));
        times_ns.extend(self.timeline.injected_under_load().filter_map(|it| it.heal_asked_ns));
        let mut clock = ReplayClock::spanning(&times_ns);
        if self.history.header.is_none()
            && clock.spread_if_logical(self.history, nemesis.mean_duration_ns())
        {
            self.omissions
                .minor
                .push("the history has no real times, so its events are spread evenly".into());
        }
        clock
    }

    /// Returns the plan that `options` give for a cluster of the recorded size.
    fn generate_plan(
        &mut self,
        mut options: RunOptions,
        load: Option<&RecordedLoad<'_>>,
        (nodes, nemesis): (&RecordedNodes, &NemesisLog),
        clock: &ReplayClock,
    ) -> Result<RunPlan> {
        let usual = options.to_plan()?;
        let declared =
            self.history.header.as_ref().map(|it| it.nodes.len() as u32).filter(|it| *it > 0);
        let is_known = nemesis.knows_all_nodes || nodes.count() > usual.system.nodes();
        let n_nodes = declared.or(is_known.then_some(nodes.count()));
        // Copies of a single server would not be a cluster.
        let is_resizable = usual.system.nodes() > 1 || self.overrides.given.test.system.is_none();
        if let Some(count) = n_nodes
            && is_resizable
            && options.test.nodes.is_empty()
        {
            options = with_option_if_possible(options, &format!("--nodes={count}"));
        }
        if load.is_some_and(RecordedLoad::has_deletes) {
            options = with_option_if_possible(options, "--deletes=1");
        }
        if let Some(recorded) = self.recorded_phases(usual.timing) {
            options =
                with_option_if_possible(options, &format!("--time={}ms", recorded.total_ms()));
        } else if clock.duration_ms() > usual.timing.total_ms() {
            options.test.time.get_or_insert(clock.duration_ms());
        }
        let mut plan = options.to_plan()?;
        if let Some(count) = n_nodes.filter(|it| *it != plan.system.nodes()) {
            self.omissions.minor.push(format!(
                "it has {} instead of {count}",
                plural(plan.system.nodes().into(), "node")
            ));
        }
        if declared.is_none() {
            self.omissions.minor.extend(nodes.describe_renaming());
        }
        if !self.has_new_faults() {
            plan.timing = self.recorded_phases(plan.timing).unwrap_or(plan.timing);
        }
        Ok(plan)
    }

    /// Recovers the duration of each phase from a history of Squall.
    fn recorded_phases(&self, defaults: RunTiming) -> Option<RunTiming> {
        let last_ns = self.history.operations.iter().map(|it| it.invoked_ns).max();
        let lasted_ms = |from: RunPhase, to: RunPhase| {
            let end_ns = self.timeline.phase_began_ns(to).or(last_ns)?;
            Some(end_ns.saturating_sub(self.timeline.phase_began_ns(from)?) / NS_PER_MS)
        };
        Some(RunTiming {
            warm_up_ms: lasted_ms(RunPhase::WarmUp, RunPhase::Storm)?,
            storm_ms: lasted_ms(RunPhase::Storm, RunPhase::Recovery)?.max(1),
            recovery_ms: lasted_ms(RunPhase::Recovery, RunPhase::Final).unwrap_or(SLACK_MS),
            ..defaults
        })
    }

    /// Restores what the description of a system does not tell.
    fn restore_settings(&mut self, plan: &mut RunPlan, stored: &RunPlan) {
        plan.spares = plan.spares.max(stored.spares);
        if self.overrides.keeps_system() {
            plan.system = stored.system.clone();
            plan.topology.clone_from(&stored.topology);
            plan.disk_rules = stored.disk_rules;
            plan.balancer = stored.balancer;
            plan.overlay = stored.overlay;
        }
        self.omissions.minor.extend(describe_changed_settings(&stored.system, &plan.system));
        if stored.upgrade.is_some() && plan.upgrade.is_none() {
            self.omissions
                .essential
                .push("the upgrade; `--upgrade-from` after `--` adds one".into());
        }
    }

    /// A stored workload generates the same requests again.
    fn restore_workload(&mut self, plan: &mut RunPlan, stored: Option<&RunPlan>) {
        if !self.has_new_faults() {
            self.note_unused(&["--time"], "the faults keep their times");
        }
        let is_changed = self.overrides.has_any(&LOAD_OPTIONS)
            || self.overrides.has_any(&["--workload", "--rate", "--retry", "--seed"]);
        let restored = stored.map(|stored| RunPlan {
            workload: stored.workload.clone(),
            aimed_clients: stored.aimed_clients || plan.aimed_clients,
            aimed_requests: stored.aimed_requests.clone(),
            ..plan.clone()
        });
        match restored {
            Some(restored) if !is_changed && restored.validate().is_ok() => *plan = restored,
            _ => self
                .omissions
                .essential
                .push("the recorded operations; new ones are generated from the seed".into()),
        }
    }

    fn add_script(
        &mut self,
        plan: &mut RunPlan,
        load: &mut RecordedLoad<'_>,
        nodes: &RecordedNodes,
        clock: &mut ReplayClock,
    ) {
        self.note_unused(&LOAD_OPTIONS, "the recorded operations are replayed");
        let n_requests = load.times_ns().len() as u64;
        let draft = load.draft_script(plan, nodes);
        let gap_ns = plan.scripted_gap_ns();
        if self.timeline.injections.is_empty() || self.has_new_faults() {
            clock.start_ms = draft.setup_ms(gap_ns);
            self.pace(clock, plan, n_requests, gap_ns * draft.n_requests_of_busiest_client());
        } else {
            self.note_unused(&["--time", "--rate"], "the faults keep their times");
        }
        plan.script = draft.to_script(clock);
        plan.repeats_history = true;
        let end_ms = clock.start_ms + clock.duration_ms() + SLACK_MS;
        if plan.has_faults()
            || !self.timeline.injections.is_empty() && self.recorded_phases(plan.timing).is_some()
        {
            plan.timing.recovery_ms +=
                (end_ms - SLACK_MS + 1).saturating_sub(plan.timing.total_ms());
        } else {
            plan.timing =
                RunTiming { warm_up_ms: 0, storm_ms: end_ms, recovery_ms: SLACK_MS, ..plan.timing };
        }
        load.list_omissions(&mut self.omissions);
        if load.workload == ScriptableWorkload::Bank && self.history.header.is_none() {
            self.omissions.minor.push(format!("each account opens with {BANK_OPENING_BALANCE}"));
        }
    }

    /// Stretches the history for `--time`, `--rate`, new faults, and a rate limit that needs `least_ns`.
    fn pace(&mut self, clock: &mut ReplayClock, plan: &RunPlan, n_requests: u64, least_ns: u64) {
        let given = &self.overrides.given.test;
        let recorded_ms = clock.duration_ms();
        let time_ms = given.time.or(plan.has_faults().then_some(plan.timing.total_ms()));
        let for_rate_ns =
            given.rate.and_then(|rate| (n_requests * 1_000 * NS_PER_MS).checked_div(rate.into()));
        let asked_ns = time_ms.map(|it| it * NS_PER_MS).max(for_rate_ns);
        clock.duration_ns = asked_ns.unwrap_or(clock.duration_ns).max(least_ns);
        if clock.duration_ns == least_ns {
            self.omissions.minor.push("the rate limit of the running cluster sets its pace, whatever `--rate` and `--time` say".into());
        }
        if clock.duration_ms() != recorded_ms {
            self.omissions.minor.push(format!(
                "its operations take {} ms instead of {recorded_ms} ms",
                clock.duration_ms()
            ));
        }
    }

    /// Another system, or other settings, may not allow all of Squall's own faults.
    fn without_impossible_faults(&mut self, mut plan: RunPlan) -> RunPlan {
        let mut trial = RunPlan { script: Vec::new(), requested: Vec::new(), ..plan.clone() };
        let is_other_system = self.overrides.given.test.system.is_some();
        for mut injection in std::mem::take(&mut plan.schedule) {
            injection.quiet &= plan.aimed_clients;
            injection.at_ms = injection.at_ms.max(plan.timing.warm_up_ms);
            trial.schedule = vec![injection.clone()];
            let mut objection = trial.validate().err();
            if objection.is_none() && is_other_system {
                let disclaimed =
                    plan.system.settings().unsupported_fault_reason(injection.fault.info());
                objection = disclaimed.map(|it| it.to_string());
            }
            match objection {
                None => plan.schedule.push(injection),
                Some(why) => self
                    .omissions
                    .essential
                    .push(format!("a fault of type `{}` ({why})", injection.fault.kind())),
            }
        }
        plan.request_scheduled_kinds();
        plan
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::ScriptedFunction;
    use crate::plan::schedule::profiles::PROFILES;

    fn parse_history(text: &str) -> History {
        History::read(text.as_bytes()).expect("a history")
    }

    #[test]
    fn a_history_of_another_tool_is_repeated_operation_by_operation() {
        let external = r#"{"time":1000000,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"time":2000000,"type":"info","process":0,"f":"write","key":"x","value":1}
{"time":2500000,"type":"invoke","process":1,"f":"read","key":"x","value":null}
{"time":3000000,"type":"ok","process":1,"f":"read","key":"x","value":1}
{"time":4000000,"type":"invoke","process":2,"f":"cas","key":"x","value":[1,2]}
{"time":5000000,"type":"ok","process":2,"f":"cas","key":"x","value":[1,2]}
{"time":6000000,"type":"invoke","process":1,"f":"dance","key":"x","value":1}
{"time":7000000,"type":"ok","process":1,"f":"dance","key":"x","value":1}
"#;
        let error =
            reconstruct_plan(&parse_history(external), &[]).expect_err("nobody says which system");
        assert!(format!("{error:#}").contains("which system"), "{error:#}");
        let args = ["etcd", "--serializable"].map(str::to_owned);
        let ReconstructedPlan { plan, omissions, .. } =
            reconstruct_plan(&parse_history(external), &args).expect("a plan");
        assert_eq!(plan.system.name(), "etcd");
        assert!(omissions.essential[0].starts_with("1 operation of type `dance`"));
        let script: Vec<_> =
            plan.script.iter().map(|it| (it.client, it.at_us, it.f, it.value)).collect();
        assert_eq!(
            script,
            [
                (0, 0, ScriptedFunction::Write, Some(1)),
                (1, 1_500, ScriptedFunction::Read, None),
                (0, 3_000, ScriptedFunction::Cas, Some(2))
            ]
        );
        assert_eq!(RunPlan::from_json(&plan.to_json()), Ok(plan), "it can be stored");
    }

    #[test]
    fn faults_are_replayed_at_the_same_times_and_targets() {
        let marks = r#"{"squall_history":1,"seed":9,"system":"raft, local reads, 3 nodes","workload":"register","clients":5,"nodes":["n1","n2","n3"],"seats":8}
{"time":1000000000,"type":"info","process":"harness","f":"phase","value":{"name":"warm-up"}}
{"time":2000000000,"type":"info","process":"harness","f":"phase","value":{"name":"storm"}}
{"time":2500000000,"type":"info","process":"nemesis","f":"kill","value":{"id":0,"stage":"asked","asked":{"kill":{"target":"leader"}}}}
{"time":2600000000,"type":"info","process":"nemesis","f":"kill","value":{"id":0,"stage":"applied","resolved":{"resolved":{"nodes":["n2"],"state":{"down":["n2"]}}}}}
{"time":3100000000,"type":"info","process":"nemesis","f":"kill","value":{"id":0,"stage":"heal-asked"}}
{"time":3200000000,"type":"info","process":"nemesis","f":"kill","value":{"id":0,"stage":"healed","probe":{"ok":true}}}
{"time":3300000000,"type":"info","process":"nemesis","f":"pause","value":{"id":1,"stage":"asked","asked":{"unheard-of":{}}}}
{"time":3400000000,"type":"info","process":"nemesis","f":"pause","value":{"id":1,"stage":"applied","resolved":{}}}
{"time":9000000000,"type":"info","process":"harness","f":"phase","value":{"name":"recovery"}}
{"time":9900000000,"type":"info","process":"harness","f":"phase","value":{"name":"final"}}
"#;
        let ReconstructedPlan { plan, omissions, .. } =
            reconstruct_plan(&parse_history(marks), &[]).expect("a plan");
        assert_eq!((plan.seed, plan.system.name()), (9, "raft"));
        assert_eq!((plan.timing.warm_up_ms, plan.timing.storm_ms), (1_000, 7_000));
        let kill = &plan.schedule[0];
        assert_eq!((kill.at_ms, kill.for_ms), (1_500, 500));
        assert_eq!(
            kill.struck.as_ref().map(|targets| &targets.nodes[..]),
            Some(&["n2".to_owned()][..])
        );
        assert_eq!(omissions.essential, ["fault 1 (pause), whose record cannot be read"]);
    }

    #[test]
    fn a_history_alone_gives_the_replay_of_its_plan_for_every_profile() {
        let mut n_plans = 0;
        for (seed, profile) in PROFILES.iter().cycle().take(2 * PROFILES.len()).enumerate() {
            let args =
                ["raft".into(), format!("--seed={seed}"), format!("--faults={}", profile.name)];
            let Ok(plan) = crate::plan::options::plan::plan_from_args(&args) else { continue };
            let event = |ms: u64, process: &str, f: &str, value| json!({"time": ms * NS_PER_MS, "type": "info", "process": process, "f": f, "value": value});
            let mut lines = vec![json!({"squall_history": 1, "plan": plan.header_settings()})];
            for (name, part) in plan.history_events().map(|it| it.to_name_and_value()) {
                lines.push(event(0, "harness", &name, part));
            }
            for it in plan.schedule.iter().step_by(2) {
                let receipt = json!({"resolved": {"nodes": ["n2"], "state": {}}});
                for stage in [
                    json!({"id": it.id, "stage": "asked", "asked": it.fault}),
                    json!({"id": it.id, "stage": "applied", "resolved": receipt}),
                ] {
                    lines.push(event(it.at_ms, "nemesis", it.fault.kind(), stage));
                }
            }
            let history =
                parse_history(&String::from_iter(lines.iter().map(|it| format!("{it}\n"))));
            assert_eq!(
                reconstruct_plan(&history, &[]).unwrap().plan,
                plan.replay(&history),
                "{args:?}"
            );
            n_plans += 1;
        }
        assert!(n_plans > PROFILES.len());
    }

    #[test]
    fn options_keep_the_recorded_settings_and_roles_or_name_the_difference() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("db.toml").display().to_string();
        let text = "client = 'cat'\nsettings.mode = ['safe', 'fast']\n[role.db]\nport = 1\nrun = 'cat $mode $PEERS'";
        std::fs::write(&file, text).unwrap();
        let args = [&file, "--seed=1", "--set=mode=fast", "--nodes=db=4"].map(String::from);
        let plan = crate::plan::options::plan::plan_from_args(&args).unwrap();
        let history = parse_history(&format!(
            "{}\n",
            json!({"squall_history": 1, "plan": plan.header_settings()})
        ));
        assert_eq!(reconstruct_plan(&history, &[file]).unwrap().plan.system, plan.system);
        let changed = reconstruct_plan(&history, &["--set=mode=safe".into()]).unwrap();
        assert_eq!(changed.plan.system.nodes(), 4);
        assert_eq!(changed.omissions.minor, ["`mode` is safe instead of fast"]);
    }

    #[test]
    fn a_history_of_this_release_carries_its_settings() {
        let args = ["raft", "--seed=3", "--nodes=5", "--snapshot-every=9"].map(String::from);
        let plan = crate::plan::options::plan::plan_from_args(&args).expect("a plan");
        let header = serde_json::json!({"squall_history": 1, "nodes": ["n1"], "plan": plan.header_settings()});
        let again =
            reconstruct_plan(&parse_history(&format!("{header}\n")), &[]).expect("a plan").plan;
        assert_eq!(again, RunPlan { schedule: Vec::new(), requested: Vec::new(), ..plan });

        let mut header = header;
        header["plan"].as_object_mut().expect("an object").remove("seed");
        header["system"] = "raft, local reads, 5 nodes".into();
        let operation = r#"{"time":5,"type":"invoke","process":0,"f":"write","key":"x","value":1}"#;
        let fallback = reconstruct_plan(&parse_history(&format!("{header}\n{operation}\n")), &[])
            .expect("a plan")
            .plan;
        assert_eq!((fallback.system.nodes(), fallback.script.len()), (5, 1), "without its seed");
    }
}
