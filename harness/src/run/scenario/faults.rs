//! Injects the faults of a scenario, and heals them when a later step says so.

use std::time::Duration;

use squall_nemeses::{Fault, FaultMechanism};
use tokio::time::{Instant, sleep};

use super::{ScenarioRun, StepResult};
use crate::plan::FaultInjection;
use crate::plan::scenario::ChosenNodes;
use crate::plan::scenario::step::{FaultStep, HealStep, LinkDirection, NodeWord};
use crate::run::faults::HeldFault;

/// The longest that a bout of rounds may take, unless its step sets a time.
const BOUT_MS_MAX: u64 = 20_000;

pub(super) struct ActiveStepFault {
    pub(super) held: HeldFault,
    kind: &'static str,
    pub(super) line: u32,
    /// The nodes by which a later step can mean this fault.
    pub(super) targets: Vec<String>,
}

impl ScenarioRun<'_> {
    /// Injects the fault of `step`. With `for_ms`, heals it after that time.
    pub(super) async fn inject(&mut self, step: &FaultStep, for_ms: Option<u64>) -> StepResult {
        let plan = &self.run.pool.plan;
        let kind = step.kind;
        if plan.possible_faults().all(|fault| fault.kind() != kind) {
            return Err(
                format!("this run is not set up for `{kind}`; add `--faults {kind}`").into()
            );
        }
        let chosen = self.choose_nodes(step).await?;
        let line = self.report.record.line;
        if kind == "wipe"
            && let Some(kill) = self.faults.iter().find(|it| it.kind == "kill")
        {
            return Err(format!(
                "`wipe` kills its own node, and needs all others; remove the `kill` of line {}, or \
                 use `isolate` there",
                kill.line
            )
            .into());
        }
        let mut is_over = false;
        for mut injection in plan.injections_for_step(step, &chosen, &self.members(), line)? {
            injection.id = self.load.faults.take_unused_id();
            if matches!(injection.fault, Fault::Rounds(_)) {
                return self.play_bout(injection, for_ms).await;
            }
            is_over = injection.fault.is_momentary();
            let held = self.load.faults.hold(injection, self.run.pool.recovery_bound()).await??;
            let has_own_nodes = matches!(kind, "kill" | "pause" | "wipe")
                || step.direction == LinkDirection::Isolated
                || chosen.targets.is_empty();
            let targets = if has_own_nodes { &held.resolved.nodes } else { &chosen.targets };
            self.faults.push(ActiveStepFault { targets: targets.clone(), held, kind, line });
        }
        if let Some(ms) = for_ms {
            sleep(Duration::from_millis(ms)).await;
            is_over = true;
        }
        if is_over { self.heal_faults(|fault| fault.line == line).await } else { Ok(()) }
    }

    async fn choose_nodes(&mut self, step: &FaultStep) -> StepResult<ChosenNodes> {
        let limit = self.run.pool.recovery_bound();
        let choices = &step.targets.choices;
        let mut targets = self.resolve_all(choices, &[], limit).await?;
        // A word for many nodes means those that a fault can still hit.
        if choices.iter().any(|it| matches!(it.word, NodeWord::All | NodeWord::Others)) {
            targets.retain(|node| self.run.cluster.is_running(node));
            if targets.is_empty() {
                return Err("these nodes are all down".to_owned().into());
            }
        }
        self.bind(step.targets.name.as_ref(), &targets);
        let peers = self.resolve_all(&step.peers.choices, &targets, limit).await?;
        if let Some(name) = &step.peers.name {
            self.names.insert(name.clone(), peers.clone());
        }
        Ok(ChosenNodes { targets, peers })
    }

    async fn play_bout(&mut self, mut bout: FaultInjection, for_ms: Option<u64>) -> StepResult {
        if let Some(fault) =
            self.faults.iter().find(|it| it.held.mechanism != FaultMechanism::Clocks)
        {
            return Err(
                format!("rounds run alone; heal the fault of line {} first", fault.line).into()
            );
        }
        self.clients.disconnect_from(&self.members());
        bout.for_ms = for_ms.unwrap_or(BOUT_MS_MAX);
        let end = Instant::now() + Duration::from_millis(bout.for_ms);
        Ok(self.load.faults.play_alone(&bout, end).await??)
    }

    pub(super) async fn heal(&mut self, step: &HealStep) -> StepResult {
        let nodes = self.resolve_all(&step.nodes, &[], self.run.pool.recovery_bound()).await?;
        self.bind(None, &nodes);
        let is_meant = |fault: &ActiveStepFault| {
            (step.kinds.is_empty() || step.kinds.contains(&fault.kind))
                && (nodes.is_empty() || fault.targets.iter().any(|it| nodes.contains(it)))
        };
        if *step != HealStep::default() && !self.faults.iter().any(is_meant) {
            return Err("no such fault is active".to_owned().into());
        }
        for fault in self.faults.iter().filter(|it| is_meant(it) && !nodes.is_empty()) {
            if fault.targets.iter().any(|it| !nodes.contains(it)) {
                let ActiveStepFault { line, targets, .. } = fault;
                return Err(format!(
                    "the fault of line {line} ends on {} together; name them all, or give each a step of its own",
                    targets.join(", ")
                )
                .into());
            }
        }
        self.heal_faults(is_meant).await
    }

    /// Heals the faults that `is_meant` selects, and waits for the nodes that restart.
    pub(super) async fn heal_faults(
        &mut self,
        is_meant: impl Fn(&ActiveStepFault) -> bool,
    ) -> StepResult {
        let mut restarted = Vec::new();
        while let Some(index) = self.faults.iter().position(&is_meant) {
            let ActiveStepFault { held, kind, .. } = self.faults.remove(index);
            let state = &held.resolved.state;
            if !state.down.is_empty() || !state.disks.is_empty() || !state.expired.is_empty() {
                restarted.extend(held.resolved.nodes.clone());
            }
            if !matches!(
                held.mechanism,
                FaultMechanism::Cuts | FaultMechanism::Motion | FaultMechanism::Clocks
            ) {
                let nodes = if held.resolved.nodes.is_empty() {
                    self.members()
                } else {
                    held.resolved.nodes.clone()
                };
                self.clients.disconnect_from(&nodes);
            }
            if !held.heal().await? {
                return Err(format!("the heal of `{kind}` could not be verified").into());
            }
        }
        if self.faults.is_empty() {
            return self.wait_until_ready(&restarted, self.run.pool.recovery_bound()).await;
        }
        // A node may need the others to become ready, so under a fault it only gets its usual time.
        let _ = self.wait_until_ready(&restarted, self.patience()).await;
        Ok(())
    }
}
