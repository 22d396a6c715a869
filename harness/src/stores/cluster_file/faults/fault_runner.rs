//! Runs the commands that start, hold, heal and check the faults of a cluster file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use squall_checker::history::fault_remarks::{UNVERIFIED_HOLD, UNVERIFIED_START};
use squall_nemeses::{AdminRequestResult, ProbeEvidence};

use super::custom_faults::{CustomFault, NODE_VARIABLES};
use super::hold::HeldCommand;
use crate::host::runner::ProcessPolicy::KeepBackground;
use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::cluster_file::probe;
use crate::stores::{Member, SideEffect};

/// Timeout of a fault's `start` or `end` command, and of the beginning and the end of its `hold`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of one run of a fault's `check` command.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const EFFECT_TIMEOUT: Duration = Duration::from_secs(10);
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Delay after which the user is told that a healed fault's `check` still fails.
const SLOW_HEAL_NOTICE: Duration = Duration::from_secs(3);

/// Delay between two runs of the `check` command.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Locked while a command of one fault runs on one node. Keeps the fault's `hold` between them.
type FaultSlot = Arc<tokio::sync::Mutex<Option<HeldCommand>>>;

/// Runs the commands that start and heal a cluster file's custom faults.
pub(crate) struct CustomFaultRunner {
    pub(in crate::stores::cluster_file) faults: BTreeMap<String, CustomFault>,

    /// Whether the file has `ready`. Without it, a paused node looks ready.
    pub(crate) has_ready_check: bool,
    /// Tells the user about a slow heal.
    pub(crate) print_note: fn(&str),
    /// Command variables by node name. The empty name holds those of cluster-wide faults.
    pub(in crate::stores::cluster_file) variables: BTreeMap<String, CommandVariables>,
    pub(in crate::stores::cluster_file) path: String,
    pub(in crate::stores::cluster_file) files: PathBuf,
    /// Extra time that a slow store gets on top of the timeouts for commands and for healing.
    pub(in crate::stores::cluster_file) extra_timeout: Duration,
    pub(in crate::stores::cluster_file) slots: Mutex<BTreeMap<(String, String), FaultSlot>>,
}

/// Whether a custom fault is being started or healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CustomFaultStep {
    /// Inject the fault by running its `start` or `hold` command.
    Start,
    /// Run the `end` command, or release the `hold` command.
    End,
}

/// The expected result of a fault's `check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckExpectation {
    /// It succeeds, as no fault has touched its target.
    Intact,
    /// It fails soon.
    TakesEffect,
    /// It still fails.
    Lasts,
    /// It succeeds again.
    Healed,
}

/// One run of a fault's `check`.
#[derive(Debug, Clone)]
pub(crate) struct FaultCheck {
    pub(crate) fault: String,
    /// Empty for the whole cluster.
    pub(crate) node: String,
    /// The node that `$OTHER` names, if not the next one.
    pub(crate) other: Option<String>,
    pub(crate) expected: CheckExpectation,
}

impl FaultCheck {
    pub(crate) fn new((fault, node): (&str, &str), expected: CheckExpectation) -> FaultCheck {
        FaultCheck { fault: fault.into(), node: node.into(), other: None, expected }
    }
}

/// Converts what a command has said to evidence about `node`, or about the cluster if that is empty.
pub(crate) fn command_evidence(
    node: &str,
    began: Instant,
    said: Result<String, String>,
) -> ProbeEvidence {
    let duration_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
    let (ok, said) = (said.is_ok(), said.unwrap_or_else(|why| why));
    let proof = ProbeEvidence::from(AdminRequestResult { ok, said, duration_us });
    if node.is_empty() { proof } else { proof.with_node(node) }
}

impl CustomFaultRunner {
    /// Starts or heals the custom fault `name` on `node`, and returns a record of whether that
    /// worked. An empty `node` means the whole cluster.
    pub(crate) async fn apply(&self, target: (&str, &str), step: CustomFaultStep) -> ProbeEvidence {
        let began = Instant::now();
        command_evidence(target.1, began, self.run_and_verify(target, step).await)
    }

    pub(crate) fn is_held(&self, name: &str) -> bool {
        self.faults.get(name).is_some_and(|fault| fault.hold.is_some())
    }

    /// Returns whether the commands of the fault `name` ask for the crash of a process.
    pub(crate) fn may_crash_processes(&self, name: &str) -> bool {
        self.faults.get(name).is_some_and(|fault| fault.may_crash_processes(&self.files))
    }

    /// Passes the risks that the user accepts to the commands, as `$ALLOW`.
    pub(crate) fn allow(&mut self, effects: &[SideEffect]) {
        let names = Vec::from_iter(effects.iter().map(SideEffect::to_string)).join(",");
        for variables in self.variables.values_mut() {
            *variables = std::mem::take(variables).with("ALLOW", names.clone());
        }
    }

    pub(crate) fn inspect_command(&self, name: &str) -> Option<&str> {
        self.faults.get(name)?.inspect.as_deref()
    }

    /// Runs a fault's `inspect` command for `node`, if it has one, and returns its output.
    pub(crate) async fn inspect(&self, (name, node): (&str, &str)) -> Result<String, String> {
        let Some(line) = self.inspect_command(name) else { return Ok(String::new()) };
        let (variables, location) = (self.hold_variables(node, None), (&*self.path, &*self.files));
        let place = self.describe_place(" on ", node);
        let output = probe::run_command(line, &variables, location, CHECK_TIMEOUT).await;
        output.map_err(|why| format!("`inspect` of `fault.{name}`{place}: {why}"))
    }

    /// Fails if the `hold` command of a custom fault has exited.
    pub(crate) async fn confirm_held(&self, target: (&str, &str)) -> Result<(), String> {
        self.slot(target).lock().await.as_mut().map_or(Ok(()), HeldCommand::confirm_running)
    }

    /// Waits until no command of a custom fault is starting or healing it.
    pub(crate) async fn wait_until_idle(&self) {
        let slots = self.slots.lock().expect("no holder of this lock panics").clone();
        for slot in slots.into_values() {
            drop(slot.lock().await);
        }
    }

    fn slot(&self, (name, node): (&str, &str)) -> FaultSlot {
        let mut slots = self.slots.lock().expect("no holder of this lock panics");
        Arc::clone(slots.entry((name.into(), node.into())).or_default())
    }

    async fn run_and_verify(
        &self,
        target @ (name, node): (&str, &str),
        step: CustomFaultStep,
    ) -> Result<String, String> {
        let fault = self.faults.get(name).ok_or("the cluster file does not define this fault")?;
        let variables = self.variables.get(node).ok_or_else(|| format!("unknown node {node}"))?;
        let (field, line, expected) = match step {
            CustomFaultStep::Start => {
                ("start", fault.start.as_ref(), CheckExpectation::TakesEffect)
            }
            CustomFaultStep::End => ("end", fault.end.as_ref(), CheckExpectation::Healed),
        };
        let mut slot = self.slot(target).lock_owned().await;
        if let Some(held) = slot.as_mut() {
            let healed = if held.release() { held.wait_until_healed().await } else { Ok(()) };
            *slot = None;
            healed?;
        } else if self.is_held(name) && step == CustomFaultStep::Start {
            slot.insert(self.hold(target, "")?).wait_until_begun().await?;
        } else if let Some(line) = line {
            let shell = variables.shell(line, &self.path, &self.files);
            let ran = probe::run_shell(line, shell, KeepBackground, self.command_timeout()).await;
            ran.map_err(|why| format!("`{field}` of `fault.{name}`: {why}"))?;
        }
        match (&fault.check, self.is_held(name)) {
            (Some(_), _) => self.check(&FaultCheck::new(target, expected)).await,
            (None, true) if step == CustomFaultStep::Start => Ok(UNVERIFIED_HOLD.into()),
            (None, true) => Ok("the `hold` command has ended".into()),
            (None, false) if step == CustomFaultStep::Start => Ok(UNVERIFIED_START.into()),
            (None, false) => Ok(format!("the `{field}` command exited with status 0")),
        }
    }

    fn command_timeout(&self) -> Duration {
        COMMAND_TIMEOUT + self.extra_timeout
    }

    /// Starts the `hold` command of a fault, with `block` as `$BLOCK`.
    pub(crate) fn hold(
        &self,
        (name, node): (&str, &str),
        block: &str,
    ) -> Result<HeldCommand, String> {
        let hold = self.faults.get(name).and_then(|fault| fault.hold.as_ref());
        let hold = hold.ok_or("the cluster file does not define this fault")?;
        let variables = self.hold_variables(node, None).with("BLOCK", block.into());
        let shell = variables.shell(hold, &self.path, &self.files);
        let name = format!("`hold` of `fault.{name}`{}", self.describe_place(" on ", node));
        HeldCommand::spawn(name, shell, self.command_timeout())
            .map_err(|error| format!("cannot start a shell: {error}"))
    }

    /// Returns a variable of `node`, such as `IP`.
    pub(crate) fn variable(&self, node: &str, name: &str) -> Option<&str> {
        self.variables.get(node)?.iter().find(|it| it.0 == name).map(|it| it.1.as_str())
    }

    pub(crate) fn host(&self, node: &str) -> Option<&str> {
        self.variable(node, "HOST").or_else(|| self.variable(node, "IP"))
    }

    fn describe_place(&self, preposition: &str, node: &str) -> String {
        self.host(node).map(|host| format!("{preposition}{host}")).unwrap_or_default()
    }

    /// Returns the variables of `node`, with the host of `other`, or of the next node, as `$OTHER`.
    fn hold_variables(&self, node: &str, other: Option<&str>) -> CommandVariables {
        let nodes = || self.variables.keys().map(String::as_str).filter(|it| !it.is_empty());
        let other = other.or_else(|| nodes().find(|it| *it > node)).or_else(|| nodes().next());
        let other = other.and_then(|it| self.host(it)).unwrap_or_default();
        self.variables.get(node).cloned().unwrap_or_default().with("OTHER", other.into())
    }

    /// Runs a fault's `check` until it shows what is expected, or time runs out.
    pub(crate) async fn check(&self, asked: &FaultCheck) -> Result<String, String> {
        use CheckExpectation::{Healed, Intact, Lasts, TakesEffect};
        let FaultCheck { fault: name, node, other, expected } = asked;
        let line = self.faults.get(name).and_then(|it| it.check.as_ref());
        let Some(line) = line else { return Ok(String::new()) };
        let mut check = format!("`check` of `fault.{name}`");
        let mut variables = self.variables.get(node).cloned().unwrap_or_default();
        if self.is_held(name) {
            variables = self.hold_variables(node, other.as_deref());
            check += &self.describe_place(" for ", node);
            check.extend(other.iter().map(|other| self.describe_place(" from ", other)));
        }
        let timeout = match expected {
            Intact => POLL_INTERVAL * 5,
            TakesEffect => EFFECT_TIMEOUT,
            Lasts => Duration::ZERO,
            Healed => HEAL_TIMEOUT + self.extra_timeout,
        };
        let (began, seconds) = (Instant::now(), timeout.as_secs());
        let mut notice = (*expected == Healed).then_some(SLOW_HEAL_NOTICE);
        loop {
            let is_last = began.elapsed() >= timeout;
            let location = (&*self.path, &*self.files);
            let health = probe::run_command(line, &variables, location, CHECK_TIMEOUT).await;
            let wrong = match (health, expected) {
                (Ok(_), Intact | Healed) => return Ok("the `check` command succeeds again".into()),
                (Err(why), _) if self.is_held(name) && why.is_unexecuted() => {
                    format!("{check} cannot run: {why}")
                }
                (Err(why), TakesEffect | Lasts) => return Ok(format!("`check`: {why}")),
                (Ok(_), Lasts) => {
                    format!("{check} succeeds before the heal, so the fault ended early")
                }
                (Ok(_), TakesEffect) => format!(
                    "{check} still succeeds after {seconds} s, so the fault did not take effect"
                ),
                (Err(why), Intact) => {
                    format!("{check} fails, although Squall holds no such fault: {why}")
                }
                (Err(why), Healed) => {
                    if notice.take_if(|after| began.elapsed() > *after).is_some() {
                        (self.print_note)(&format!(
                            "warning: {check} still fails after the heal: {why}"
                        ));
                    }
                    format!("{check} still fails {seconds} s after the fault ended: {why}")
                }
            };
            if is_last || (*expected != Intact && began.elapsed() > timeout) {
                return Err(wrong);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the shell variables for a fault that affects the whole cluster. They are those of
    /// the first member, without node-specific ones such as `$NODE`.
    pub(in crate::stores::cluster_file) fn cluster_wide_variables(
        members: &[Member],
        variables_for: impl Fn(&Member) -> CommandVariables,
    ) -> CommandVariables {
        let mut of_first = members.first().map(variables_for).unwrap_or_default();
        NODE_VARIABLES.iter().for_each(|name| of_first.remove(name));
        of_first
    }
}
