//! Locates the installed etcd binary, parses its version, and provides the environment it needs.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail};
use squall_checker::sorting;

use super::super::find_program;
use super::super::version_query::{VersionAnswer, query_directly};

const MISSING: &str = "`etcd` was not found; install it with `apt-get install etcd-server`";

/// Returns the path and version of the installed etcd binary.
pub(super) fn find_etcd() -> Result<(PathBuf, String)> {
    let program = find_program("etcd").ok_or_else(|| anyhow!(MISSING))?;
    let version = match query_directly(&program) {
        VersionAnswer::Printed(output) => parse_version(&output),
        VersionAnswer::Failed(why) | VersionAnswer::CannotStart(why) => Err(anyhow!(why)),
    };
    let version = version.with_context(|| format!("cannot use {}", program.display()))?;
    Ok((program, version))
}

/// Extracts the version, such as `3.4.23`, from output that starts with `etcd Version: 3.4.23`.
pub(super) fn parse_version(output: &str) -> Result<String> {
    let first = output.lines().next().unwrap_or_default();
    let version = first.strip_prefix("etcd Version: ").unwrap_or_default().trim();
    let mut numbers = version.split('.').map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor))) = (numbers.next(), numbers.next()) else {
        bail!(
            "cannot find an etcd version in the output {:?}",
            first.chars().take(80).collect::<String>()
        );
    };
    // etcd 3.3 serves the gateway at another path, and distributions that ship it have no newer
    // one.
    if (major, minor) < (3, 4) {
        bail!("found etcd {major}.{minor}, but Squall needs 3.4 or newer");
    }
    Ok(version.chars().filter(|c| c.is_ascii_graphic()).take(40).collect())
}

/// Returns whether a rolling upgrade between these etcd versions can be rolled back, or an error if
/// etcd does not support the upgrade.
///
/// A patch upgrade can be rolled back. An upgrade to the next minor version is supported, but
/// undoing it needs a separate procedure (<https://etcd.io/docs/v3.6/downgrades/>).
pub(super) fn is_upgrade_reversible(from_version: &str, to_version: &str) -> Result<bool, String> {
    let numbers = |version: &str| {
        let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
        Some((numbers.next()?, numbers.next()?))
    };
    match (numbers(from_version), numbers(to_version)) {
        // Without a sandbox, no program is asked for its version.
        _ if from_version.is_empty() || to_version.is_empty() => Ok(false),
        (Some(old), Some(new)) if old == new => Ok(true),
        (Some((old_major, old)), Some((major, new))) if major == old_major && new == old + 1 => {
            Ok(false)
        }
        _ => Err(format!(
            "etcd does not support a rolling upgrade from {from_version} to {to_version}, only from one minor \
             version to the next"
        )),
    }
}

/// Returns etcd's extra environment. etcd refuses to start on an untested architecture unless
/// `ETCD_UNSUPPORTED_ARCH` holds Go's name for it.
pub(in crate::stores) fn environment() -> BTreeMap<String, String> {
    let go = match std::env::consts::ARCH {
        "x86_64" => return BTreeMap::new(),
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        other => other,
    };
    sorting::collect_map([("ETCD_UNSUPPORTED_ARCH".into(), go.into())])
}
