//! Implements `squall list`, which prints the available systems, workloads, faults and planted
//! bugs.

mod needs;

use squall_node::bugs::{BUGS, BugInfo, HARMLESS_CONTROL};

use crate::plan::feeds;
use crate::plan::schedule::episode::EPISODES;
use crate::plan::schedule::episode::mix::COMMON_KINDS;
use crate::plan::schedule::profiles::{FaultProfile, PROFILES};
use crate::stores::SYSTEMS;
use crate::support::console::stdout;
use crate::support::exit;

/// Arguments of `squall list`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ListArgs {
    /// What to list
    #[arg(value_enum)]
    what: ListTopic,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ListTopic {
    /// Databases that Squall can test, with the expected verdict for each configuration
    Systems,
    /// Workloads that clients can run, and how each is checked
    Workloads,
    /// Faults that Squall can inject, and what each needs from the machine and the store
    Faults,
    /// Bugs planted in the built-in stores for `squall zoo` to find, with the bug reports or papers
    /// that they are based on
    Bugs,
}

/// Prints the list that `args` selects.
pub(in crate::cli) fn run_list(args: &ListArgs) -> anyhow::Result<u8> {
    let text = match args.what {
        ListTopic::Systems => list_systems(),
        ListTopic::Workloads => list_workloads(),
        ListTopic::Faults => list_faults(),
        ListTopic::Bugs => list_bugs(),
    };
    stdout::print(&text);
    Ok(exit::VALID)
}

fn list_systems() -> String {
    let mut text = String::new();
    for system in SYSTEMS {
        text.push_str(&format!("{:<12}{}\n", system.name, system.about));
        for (setting, verdict) in system.expected {
            text.push_str(&format!("{:<14}{setting}: {verdict}\n", ""));
        }
        text.push_str(&format!("{:<14}claims to tolerate: {}\n", "", system.fault_model));
        if let Err(missing) = (system.available)() {
            text.push_str(&format!("{:<14}not available on this machine: {missing}\n", ""));
        }
    }
    text
}

fn list_workloads() -> String {
    squall_workloads::WORKLOADS
        .iter()
        .chain(squall_workloads::TRANSACTION_WORKLOADS)
        .chain([&feeds::FEED_WORKLOAD])
        .map(|info| {
            format!("{:<13}{}\n{:<15}checked as: {}\n", info.name, info.about, "", info.model)
        })
        .chain([format!(
            "{:<13}every workload that the store supports, run concurrently, each on its own \
             keys\n{:<15}checked as: each workload against its own model\n",
            crate::plan::MIXED,
            ""
        )])
        .collect()
}

fn list_bugs() -> String {
    let line = |info: &BugInfo| {
        let waits = info
            .waits_for
            .map_or_else(String::new, |fault| format!("{:<6}requires the fault {fault}\n", ""));
        let settings = if info.settings.is_empty() {
            String::new()
        } else {
            format!(", {}", info.settings.join(" "))
        };
        let (id, what, breaks, source) = (info.bug.id(), info.what, info.breaks, info.source);
        let faults = info.faults.join(",");
        format!(
            "{id:<6}{what}\n{:<6}violates: {breaks}; found with: {faults}{settings}\n{:<6}source: \
             {source}\n{waits}",
            "", ""
        )
    };
    BUGS.iter().chain([&HARMLESS_CONTROL]).map(line).collect()
}

fn list_faults() -> String {
    let width = squall_nemeses::FAULTS.iter().map(|info| info.name.len() + 2).max().unwrap_or(0);
    let line = |info: &squall_nemeses::FaultInfo| {
        let needs = needs::requirement_lines(info)
            .into_iter()
            .map(|need| format!("{:<width$}  {need}\n", ""));
        format!("{:<width$}{}\n{}", info.name, info.about, needs.collect::<String>())
    };
    let profile = |profile: &FaultProfile| {
        let (name, about, kinds) = (profile.name, profile.about, profile.kinds.join(", "));
        format!("{name:<14}{about}\n{:<16}{kinds}\n", "")
    };
    let kinds: String = squall_nemeses::FAULTS.iter().map(line).collect();
    let mut profiles: String = PROFILES.iter().map(profile).collect();
    profiles += &format!(
        "{EPISODES:<14}the default for cluster files: sequences of faults that are generated from \
         the state of the cluster, and paced by the store\n{:<16}{}, and the kinds in the cluster file's \
         `survives`\n",
        "",
        COMMON_KINDS.join(", ")
    );
    format!(
        "{kinds}\n  Run `squall doctor` to see which of these features this machine has.\n\n\
         profiles (named sets of faults, with their timing and target nodes):\n{profiles}"
    )
}
