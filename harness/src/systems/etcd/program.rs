//! The program of the distribution: where it is, which release it is, and what its environment must
//! say.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail};
use squall_checker::sorting;

use super::super::find_program;
use super::super::program::ask_version;

const MISSING: &str = "`etcd` was not found; install it with `apt-get install etcd-server`";

/// The program and its version.
pub(super) fn find() -> Result<(PathBuf, String)> {
    let program = find_program("etcd").ok_or_else(|| anyhow!(MISSING))?;
    let version = ask_version(&program, &environment()).and_then(|said| version_in(&said));
    let version = version.with_context(|| format!("cannot use {}", program.display()))?;
    Ok((program, version))
}

/// `3.4.23` from `etcd Version: 3.4.23` and whatever follows.
pub(super) fn version_in(said: &str) -> Result<String> {
    let first = said.lines().next().unwrap_or_default();
    let version = first.strip_prefix("etcd Version: ").unwrap_or_default().trim();
    let mut numbers = version.split('.').map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor))) = (numbers.next(), numbers.next()) else {
        bail!(
            "cannot find an etcd version in the output {:?}",
            first.chars().take(80).collect::<String>()
        );
    };
    // 3.3 has the gateway at another path, and the distributions that ship it have no newer one.
    if (major, minor) < (3, 4) {
        bail!("found etcd {major}.{minor}, but Squall needs 3.4 or newer");
    }
    Ok(version.chars().filter(|c| c.is_ascii_graphic()).take(40).collect())
}

/// Whether members may go back after an upgrade. etcd runs two neighbouring minor versions side by
/// side, and a minor version is left again only by a procedure of its own
/// (<https://etcd.io/docs/v3.6/downgrades/>).
pub(super) fn upgrades(from: &str, to: &str) -> Result<bool, String> {
    let numbers = |version: &str| {
        let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
        Some((numbers.next()?, numbers.next()?))
    };
    match (numbers(from), numbers(to)) {
        (Some(old), Some(new)) if old == new => Ok(true),
        (Some((old_major, old)), Some((major, new))) if major == old_major && new == old + 1 => {
            Ok(false)
        }
        _ => Err(format!(
            "etcd does not support a rolling upgrade from {from} to {to}, only from one minor \
             version to the next"
        )),
    }
}

/// etcd refuses to start on architectures it is not tested on, unless this variable names them in
/// Go's words.
pub(in crate::systems) fn environment() -> BTreeMap<String, String> {
    let go = match std::env::consts::ARCH {
        "x86_64" => return BTreeMap::new(),
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        other => other,
    };
    sorting::map([("ETCD_UNSUPPORTED_ARCH".into(), go.into())])
}
