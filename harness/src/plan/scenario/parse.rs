//! Parses the steps of a scenario one by one, and checks each against the plan and the steps before.

use std::collections::{BTreeMap, BTreeSet};

use squall_nemeses::Capability;

use super::requests::{KeyUses, REQUEST_VERBS};
use super::step::{Awaited, HealStep, NodeChoice, NodeSelection, NodeWord, Step};
use super::words::Words;
use crate::plan::{RunPlan, fault_info};
use crate::stores::roles::NodeRole;
use crate::support::spelling::{did_you_mean, near_miss, suggest_or_list, synonym_or_near_miss};

/// Maximum length of a step, in bytes.
pub(crate) const STEP_BYTES_MAX: usize = 1_000;

/// The first words of the steps that are neither requests nor kinds of faults.
const VERBS: [&str; 11] = [
    "begin", "cut", "end", "heal", "isolate", "repeat", "restart", "resume", "start", "stop",
    "wait",
];

/// Maximum number of passes of `repeat`.
const PASSES_MAX: u32 = 1_000;

/// The words that join the parts of a step, and so cannot be names.
pub(super) const KEYWORDS: [&str; 13] = [
    "as", "at", "by", "expect", "for", "from", "named", "or", "requests", "to", "with", "within",
    "workload",
];

/// What a name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameKind {
    Node,
    SeveralNodes,
    OpenRequest,
}

pub(crate) struct StepParser<'a> {
    pub(super) plan: &'a RunPlan,
    pub(super) roles: Vec<NodeRole>,
    names: BTreeMap<String, NameKind>,
    /// The names that the current step gives. They count once it has proved correct.
    new_names: Vec<(String, NameKind)>,
    pub(super) keys: KeyUses,
    /// The kinds of the faults so far.
    pub(super) fault_kinds: BTreeSet<&'static str>,
    has_workload: bool,
    has_ended: bool,
    /// What each pass starts from, once there has been a `repeat`.
    before_pass: Option<PassStart>,
}

#[derive(Clone)]
struct PassStart {
    names: BTreeMap<String, NameKind>,
    has_workload: bool,
}

impl<'a> StepParser<'a> {
    pub(crate) fn new(plan: &'a RunPlan) -> StepParser<'a> {
        StepParser {
            plan,
            roles: plan.system.roles(),
            names: BTreeMap::new(),
            new_names: Vec::new(),
            keys: KeyUses::default(),
            fault_kinds: BTreeSet::new(),
            has_workload: false,
            has_ended: false,
            before_pass: None,
        }
    }

    /// Prepares for parsing the steps after `repeat` once more.
    pub(super) fn begin_next_pass(&mut self) {
        if let Some(PassStart { names, has_workload }) = self.before_pass.clone() {
            self.names = names;
            self.has_workload = has_workload;
            self.has_ended = false;
            self.keys.begin_next_pass();
        }
    }

    /// Parses a line that has a step and no comment.
    ///
    /// # Errors
    /// What is wrong with it, and how to put that right.
    pub(crate) fn parse(&mut self, text: &str) -> Result<Step, String> {
        if text.len() > STEP_BYTES_MAX {
            return Err(format!("a step may have at most {STEP_BYTES_MAX} bytes"));
        }
        if self.has_ended {
            return Err("this step follows `end`; remove one of them".into());
        }
        self.new_names.clear();
        let step = self.step(&mut Words::new(text))?;
        self.names.extend(self.new_names.drain(..));
        Ok(step)
    }

    fn step(&mut self, words: &mut Words<'_>) -> Result<Step, String> {
        if words.peek().is_some_and(|verb| REQUEST_VERBS.contains(&verb)) {
            return self.request(words, false).map(|(request, _)| Step::Request(request));
        }
        let verb = words.require("a step")?;
        let step = match verb {
            "begin" => {
                let (request, name) = self.request(words, true)?;
                Step::Begin(request, name)
            }
            "wait" => self.wait(words)?,
            "heal" => self.heal(words)?,
            "start" | "stop" if words.skip("workload") => self.switch_workload(verb == "start")?,
            "end" if words.skip("repeat") => {
                return Err("`repeat` covers all steps after it; remove this line".into());
            }
            "end" => Step::End,
            // A custom fault may have the name of one of the remaining verbs.
            _ if fault_info(verb).is_ok() => Step::Fault(self.fault(verb, words)?),
            "isolate" | "cut" => Step::Fault(self.fault(verb, words)?),
            "restart" => Step::Restart(self.fault(verb, words)?),
            "repeat" => self.repeat(words)?,
            "start" => self.heal_nodes(words, &["kill", "power", "torn", "wipe"], "`kill`")?,
            "resume" => self.heal_nodes(words, &["pause"], "`pause`")?,
            "stop" => {
                return Err(
                    "only `workload` can follow `stop`; use `kill` or `pause` for a node".into()
                );
            }
            _ => return Err(self.unknown_step(verb)),
        };
        words.finish(&[])?;
        self.has_ended = step == Step::End;
        Ok(step)
    }

    fn unknown_step(&self, verb: &str) -> String {
        let mut known = Vec::from_iter(REQUEST_VERBS.into_iter().chain(VERBS));
        known.extend(self.plan.system.fault_names());
        let meant = match &*verb.to_lowercase() {
            "get" => Some("read"),
            "put" | "set" => Some("write"),
            "sleep" | "await" => Some("wait"),
            "reconnect" | "recover" => Some("heal"),
            "loop" => Some("repeat"),
            "disconnect" => Some("isolate"),
            "assert" | "expect" => Some("read KEY expect VALUE"),
            _ => synonym_or_near_miss(verb, &known),
        };
        let advice = "; a step begins with a request such as `write`, a fault such as `kill`, \
                      `heal` or `wait` (see docs/scenarios.md)";
        format!("unknown step `{verb}`{}", meant.map_or(advice.to_owned(), did_you_mean))
    }

    fn repeat(&mut self, words: &mut Words<'_>) -> Result<Step, String> {
        if self.plan.reads_steps_from_input() {
            return Err("only a file can have `repeat`; send the steps again instead".into());
        }
        if self.before_pass.is_some() {
            return Err("an earlier `repeat` covers all later steps; remove one of them".into());
        }
        let times = u32::try_from(words.integer("the number of times")?).unwrap_or(0);
        if !(1..=PASSES_MAX).contains(&times) {
            return Err(format!("the number of times must be between 1 and {PASSES_MAX}"));
        }
        if !words.skip("times") {
            words.skip("time");
        }
        let names = self.names.clone();
        self.before_pass = Some(PassStart { names, has_workload: self.has_workload });
        self.keys.begin_first_pass();
        Ok(Step::Repeat { times })
    }

    fn switch_workload(&mut self, is_on: bool) -> Result<Step, String> {
        self.require_client()?;
        if std::mem::replace(&mut self.has_workload, is_on) == is_on {
            let state = if is_on { "is running already" } else { "is not running" };
            return Err(format!("the workload {state}; remove this step"));
        }
        Ok(if is_on { Step::StartWorkload } else { Step::StopWorkload })
    }

    pub(super) fn require_client(&self) -> Result<(), String> {
        if self.plan.system.has_client() {
            Ok(())
        } else {
            Err("this step needs a client, but the cluster file has only `[driver]`".into())
        }
    }

    fn wait(&mut self, words: &mut Words<'_>) -> Result<Step, String> {
        words.skip("for");
        let Some(first) = words.peek() else {
            return Err("say what to wait for, as in `wait 2s` or `wait for leader`".into());
        };
        let awaited = if first.bytes().all(|it| it.is_ascii_digit()) {
            let n_writes = words.integer("the number of writes")?;
            if !words.skip("writes") && !words.skip("write") {
                return Err(format!("write `wait {first}s`, or `wait for {first} writes`"));
            }
            if !self.has_workload {
                return Err("only the workload's writes count; add `start workload` before".into());
            }
            Awaited::Writes(n_writes.unsigned_abs())
        } else if first.starts_with(|it: char| it.is_ascii_digit()) {
            return Ok(Step::Sleep { ms: words.time_ms()? });
        } else if REQUEST_VERBS.contains(&first) {
            let (mut request, _) = self.request(words, false)?;
            let within_ms = request.within_ms.take();
            return Ok(Step::Wait(Awaited::Request(request), within_ms));
        } else if words.skip("requests") {
            Awaited::OpenRequests(None)
        } else if self.names.get(first) == Some(&NameKind::OpenRequest) {
            Awaited::OpenRequests(words.take().map(str::to_owned))
        } else {
            Awaited::Nodes(self.selection(words)?)
        };
        let within_ms = if words.skip("within") { Some(words.time_ms()?) } else { None };
        words.finish(&["within"])?;
        Ok(Step::Wait(awaited, within_ms))
    }

    fn heal(&mut self, words: &mut Words<'_>) -> Result<Step, String> {
        let mut heal = HealStep::default();
        let named = match words.peek() {
            Some("isolate" | "cut") => fault_info("partition").ok(),
            word => word.and_then(|it| fault_info(it).ok()),
        };
        if let Some(info) = named {
            words.take();
            if !self.fault_kinds.contains(info.name) {
                return Err(format!("no earlier step injects `{}`; remove this step", info.name));
            }
            heal.kinds.push(info.name);
        }
        if words.peek().is_some() && !words.skip("all") {
            heal.nodes = self.choices(words)?;
        }
        Ok(Step::Heal(heal))
    }

    fn heal_nodes(
        &mut self,
        words: &mut Words<'_>,
        kinds: &[&'static str],
        opposite: &str,
    ) -> Result<Step, String> {
        if !kinds.iter().any(|kind| self.fault_kinds.contains(kind)) {
            return Err(format!("no earlier step stops a node; add {opposite} before"));
        }
        let nodes = if words.skip("all") { Vec::new() } else { self.choices(words)? };
        Ok(Step::Heal(HealStep { kinds: kinds.to_vec(), nodes }))
    }

    /// Reads some nodes, and the name after `as`.
    pub(super) fn selection(&mut self, words: &mut Words<'_>) -> Result<NodeSelection, String> {
        let choices = self.choices(words)?;
        let name = self.name_for(&choices, words)?;
        Ok(NodeSelection { choices, name })
    }

    /// Reads the name that `as` gives to `choices`, if `as` follows.
    pub(super) fn name_for(
        &mut self,
        choices: &[NodeChoice],
        words: &mut Words<'_>,
    ) -> Result<Option<String>, String> {
        if !words.skip("as") {
            return Ok(None);
        }
        let is_one = matches!(choices, [only] if self.is_one_node(only));
        let kind = if is_one { NameKind::Node } else { NameKind::SeveralNodes };
        self.define_name(words, kind).map(Some)
    }

    pub(super) fn define_name(
        &mut self,
        words: &mut Words<'_>,
        kind: NameKind,
    ) -> Result<String, String> {
        let name = words.require("a name, such as `L`")?;
        let is_word = name.starts_with(|it: char| it.is_ascii_alphabetic())
            && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_' || it == '-');
        let is_taken = KEYWORDS.contains(&name)
            || name == "new"
            || REQUEST_VERBS.contains(&name)
            || NodeWord::NAMES.iter().any(|(word, _)| *word == name)
            || self.plan.node_names().iter().any(|node| node == name)
            || self.roles.iter().any(|role| role.name == name)
            || fault_info(name).is_ok();
        if !is_word || is_taken {
            return Err(format!("`{name}` cannot be a name; choose one such as `L` or `old`"));
        }
        self.new_names.push((name.to_owned(), kind));
        Ok(name.to_owned())
    }

    pub(super) fn is_one_node(&self, choice: &NodeChoice) -> bool {
        match &choice.word {
            NodeWord::Named(name) => self.names.get(name) != Some(&NameKind::SeveralNodes),
            NodeWord::Leader | NodeWord::NewLeader | NodeWord::Follower | NodeWord::Any => true,
            _ => false,
        }
    }

    /// Reads a list of nodes, with or without commas.
    pub(super) fn choices(&self, words: &mut Words<'_>) -> Result<Vec<NodeChoice>, String> {
        let mut choices = vec![self.choice(words)?];
        while words.skip(",") || words.peek().is_some_and(|it| !KEYWORDS.contains(&it)) {
            words.skip("and");
            choices.push(self.choice(words)?);
        }
        Ok(choices)
    }

    pub(super) fn choice(&self, words: &mut Words<'_>) -> Result<NodeChoice, String> {
        let prefix = if words.skip("new") { "new-" } else { "" };
        let text = prefix.to_owned() + words.require("a node, such as `leader` or `n1`")?;
        let (word, scope) = text.split_once('@').unwrap_or((&text, ""));
        let mut choice = NodeChoice { word: self.node_word(word)?, role: None, group: None };
        if self.roles.iter().any(|role| !scope.is_empty() && role.name == scope) {
            choice.role = Some(scope.to_owned());
        } else if choice.word.needs_leader() && self.roles.iter().any(|role| role.has_groups) {
            choice.group = Some(scope.to_owned()).filter(|it| !it.is_empty());
        } else if !scope.is_empty() {
            let names = self.roles.iter().map(|role| &role.name);
            crate::plan::scope::check_name("role", scope, names)?;
        }
        self.check_choice(word, &choice)?;
        Ok(choice)
    }

    fn node_word(&self, word: &str) -> Result<NodeWord, String> {
        if let Some((_, known)) = NodeWord::NAMES.into_iter().find(|(name, _)| *name == word) {
            return Ok(known);
        }
        let nodes = self.plan.node_names();
        match self.names.get(word) {
            Some(NameKind::OpenRequest) => Err(format!("`{word}` names a request, not a node")),
            Some(_) => Ok(NodeWord::Named(word.to_owned())),
            None if nodes.iter().any(|node| node == word) => Ok(NodeWord::Named(word.to_owned())),
            None if self.roles.iter().any(|role| role.name == word) => {
                Err(format!("`{word}` is a role; write `any@{word}` or `all@{word}`"))
            }
            None => {
                let mut known = Vec::from_iter(self.names.keys().chain(&nodes).map(String::as_str));
                known.extend(NodeWord::NAMES.map(|(name, _)| name));
                let is_name = word.starts_with(char::is_uppercase)
                    && near_miss(word, known.iter().copied()).is_none();
                let is_amount =
                    word.starts_with(|it: char| it.is_ascii_digit() || "+-".contains(it));
                Err(if is_name {
                    format!(
                        "no earlier step names `{word}`; add `as {word}` for a node, or `named {word}` for a request"
                    )
                } else if is_amount && !word.ends_with(|it: char| it.is_ascii_digit()) {
                    format!(
                        "`{word}` is no node; write `for {word}` for a duration, or `by {word}` for an amount"
                    )
                } else {
                    let advice = suggest_or_list(word, &known).replace("new-leader", "new leader");
                    format!("unknown node `{word}`{advice}")
                })
            }
        }
    }

    fn check_choice(&self, word: &str, choice: &NodeChoice) -> Result<(), String> {
        let roles = choice.roles_in_scope(&self.roles);
        let has_leader = self.plan.system.capabilities().contains(&Capability::Leader);
        let is_share = matches!(choice.word, NodeWord::Minority | NodeWord::Majority);
        if choice.word.needs_leader() && (!has_leader || roles.is_empty()) {
            return Err(format!(
                "`{word}` needs a store that reports its leader; set `leader` in the cluster \
                 file, or name the node that takes a write, as in `write x 1 as L`"
            ));
        }
        match roles[..] {
            [first, _, ..] if choice.word.needs_leader() || is_share => {
                Err(format!("`{word}` fits several roles; write `{word}@{}`", first.name))
            }
            [only] if choice.word == NodeWord::Minority && only.nodes.len() < 3 => {
                Err("a minority needs at least 3 nodes; use `--nodes 3`".into())
            }
            _ => Ok(()),
        }
    }
}

impl NodeChoice {
    /// Returns the roles whose nodes this may stand for.
    pub(crate) fn roles_in_scope<'a>(&self, roles: &'a [NodeRole]) -> Vec<&'a NodeRole> {
        let is_in_scope = |role: &&NodeRole| {
            self.role.as_ref().is_none_or(|name| *name == role.name)
                && (role.has_leader || !self.word.needs_leader())
                && (role.has_groups || self.group.is_none())
        };
        roles.iter().filter(is_in_scope).collect()
    }
}
