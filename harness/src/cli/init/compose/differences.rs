//! Names the differences from Docker that concern a project (docs/compose.md).

use std::collections::{BTreeMap, BTreeSet};

use super::mounted_text::MountedText;
use super::translate::ImportedService;

/// Paths that a service may use, and how they differ.
const PATHS: [(&str, &str); 5] = [
    ("/run/", "`/run` is emptied at each start, so a stale lock or PID file there goes unnoticed"),
    ("/proc/1/", "the entry point is not process 1, so write to `/dev/stdout`, not `/proc/1/fd/1`"),
    ("/.dockerenv", "`/.dockerenv` does not exist"),
    ("/etc/mtab", "`/etc/mtab` does not exist; `/proc/mounts` does"),
    ("/dev/pts", "`/dev/pts` does not exist, so programs cannot open a terminal"),
];

/// Returns the settings and the mounted files of `service`, and the scripts that start an image of
/// the project's own.
fn own_text(service: &ImportedService) -> String {
    let image = service.image.iter().filter(|_| service.product().is_none() && !service.is_store());
    let scripts = image.flat_map(|image| image.find_scripts(&service.command_words()));
    let scripts = MountedText::read(Vec::from_iter(scripts).iter().map(AsRef::as_ref));
    let health = service.table.health.iter().flat_map(|it| it.to_words());
    let parts = [service.settings_text(), service.mounted.text.clone(), scripts.text];
    Vec::from_iter(parts.into_iter().chain(health)).join(" ").replace("/run/secrets", "")
}

pub(super) fn describe_differences(services: &[ImportedService]) -> Vec<String> {
    let mut names: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    let mut aliases: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for service in services.iter().filter(|it| !it.is_omitted) {
        let text = own_text(service);
        for (_, what) in PATHS.iter().filter(|(path, _)| text.contains(path)) {
            names.entry((*what).to_owned()).or_default().insert(&service.origin);
        }
        for alias in service.table.aliases.iter().chain([&service.name]) {
            aliases.entry(alias).or_default().insert(&service.origin);
        }
    }
    names.extend(aliases.into_iter().filter(|it| it.1.len() > 1).map(|(alias, services)| {
        (format!("`{alias}` resolves to each of these services, in every network"), services)
    }));
    let note = |(what, services): (String, BTreeSet<&str>)| {
        format!("unlike under Docker, {what} ({})", Vec::from_iter(services).join(", "))
    };
    names.into_iter().map(note).collect()
}
