//! Cuts links with `iptables-restore`, by refilling a dedicated chain in one commit.
//!
//! With `--noflush`, a declared chain (`:SQUALL`) is flushed and refilled atomically, and other
//! chains are untouched. The legacy and nft variants must never be mixed in one namespace: both
//! would take effect, and neither would list the other's rules.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::rules::FilterRule;
use super::{BackEnd, BlockedAddressPairs, DropCountsByAddressPair, LinkBackEnd};
use crate::ordered::CollectByInsertion;
use crate::program::{find_program_in, run_program};
use crate::{Error, Result};

const CHAIN: &str = "SQUALL";

/// Timeout for an iptables program. A commit takes 3 ms, or a hundred times that on a loaded
/// machine.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `iptables-restore`; `-w 3` waits up to 3 s for the lock on the legacy tables.
const RESTORE_ARGS: [&str; 3] = ["--noflush", "-w", "3"];

pub(super) struct IptablesBackEnd {
    restore: PathBuf,
    save: PathBuf,
}

impl IptablesBackEnd {
    /// Finds the programs of `variant` and installs exactly one jump to Squall's chain at the head
    /// of FORWARD.
    pub(super) fn open(variant: BackEnd, program_dirs: &[PathBuf]) -> Result<IptablesBackEnd> {
        let mut opened = find_variant(variant, program_dirs)?;
        // Delete leftover jumps; the commit fails once none remains, which ends the loop.
        while opened.commit(&format!("-D FORWARD -j {CHAIN}\n")).is_ok() {}
        opened.commit(&format!("-I FORWARD 1 -j {CHAIN}\n"))?;
        Ok(opened)
    }

    fn commit(&mut self, lines: &str) -> Result<()> {
        let input = format!("*filter\n:{CHAIN} - [0:0]\n{lines}COMMIT\n");
        run_program(&self.restore, &RESTORE_ARGS, &input, PROGRAM_TIMEOUT).map(drop)
    }
}

impl LinkBackEnd for IptablesBackEnd {
    fn replace_cuts(&mut self, cuts: &BlockedAddressPairs) -> Result<()> {
        self.replace_cuts_and_rules(cuts, &[])
    }

    fn replace_cuts_and_rules(
        &mut self,
        cuts: &BlockedAddressPairs,
        rules: &[FilterRule],
    ) -> Result<()> {
        let mut lines = String::new();
        for (from, to) in cuts {
            writeln!(lines, "-A {CHAIN} -s {from} -d {to} -j DROP")
                .expect("writing to a String cannot fail");
        }
        for rule in rules {
            rule.write(CHAIN, &mut lines);
        }
        self.commit(&lines)
    }

    fn installed_cuts(&mut self) -> Result<DropCountsByAddressPair> {
        let listing = run_program(&self.save, &["-c", "-t", "filter"], "", PROGRAM_TIMEOUT)?;
        if !listing.lines().any(|line| line.ends_with(&format!("-A FORWARD -j {CHAIN}"))) {
            return Err(Error::Unusable(format!(
                "the iptables chain FORWARD has no rule that jumps to the chain {CHAIN}"
            )));
        }
        Ok(listing.lines().filter_map(parse_rule).collect_btree())
    }

    fn remove(&mut self) {
        let _ = self.commit(&format!("-D FORWARD -j {CHAIN}\n-X {CHAIN}\n"));
    }
}

/// Parses a cut and its packet count from `iptables-save -c` output, in which both variants print
/// `[12:1008] -A SQUALL -s 10.0.0.1/32 -d 10.0.0.2/32 -j DROP`.
fn parse_rule(line: &str) -> Option<((std::net::Ipv4Addr, std::net::Ipv4Addr), Option<u64>)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [counters, "-A", CHAIN, "-s", from, "-d", to, "-j", "DROP"] = fields[..] else {
        return None;
    };
    let packets = counters.strip_prefix('[')?.split(':').next()?.parse().ok()?;
    let address = |text: &str| text.strip_suffix("/32")?.parse().ok();
    Some(((address(from)?, address(to)?), Some(packets)))
}

/// Finds the programs of one iptables variant (legacy or nft). Looks for a name such as
/// `iptables-nft-restore` first, and falls back on `iptables-restore` if that is the wanted
/// variant.
fn find_variant(variant: BackEnd, program_dirs: &[PathBuf]) -> Result<IptablesBackEnd> {
    let own_name = format!("{}-restore", variant.name());
    let restore = match find_program_in(&own_name, program_dirs) {
        Some(restore) => restore,
        None => find_program_in("iptables-restore", program_dirs)
            .filter(|plain| detect_variant(plain).is_ok_and(|found| found == variant))
            .ok_or_else(|| Error::Unusable(format!("the program `{own_name}` is not installed")))?,
    };
    let save = restore
        .file_name()
        .map(|name| name.to_string_lossy().replace("restore", "save"))
        .unwrap_or_default();
    Ok(IptablesBackEnd { save: restore.with_file_name(save), restore })
}

/// Detects the variant from `--version`. Versions before 1.8 do not print it and are legacy.
fn detect_variant(restore: &Path) -> Result<BackEnd> {
    let version = run_program(restore, &["--version"], "", PROGRAM_TIMEOUT)?;
    Ok(if version.contains("nf_tables") { BackEnd::IptablesNft } else { BackEnd::IptablesLegacy })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_its_own_rules_and_no_others() {
        let rule = parse_rule("[12:1008] -A SQUALL -s 10.0.0.1/32 -d 10.0.0.2/32 -j DROP");
        assert_eq!(rule, Some((([10, 0, 0, 1].into(), [10, 0, 0, 2].into()), Some(12))));
        for line in [
            "",
            "COMMIT",
            "[0:0] -A FORWARD -j SQUALL",
            "[0:0] -A SQUALL -s 10.0.0.0/24 -d 10.0.0.2/32 -j DROP",
            ":SQUALL - [0:0]",
        ] {
            assert_eq!(parse_rule(line), None, "{line}");
        }
    }

    #[test]
    fn says_which_program_is_missing() {
        let error = find_variant(BackEnd::IptablesNft, &[]).err().unwrap();
        assert_eq!(error.to_string(), "the program `iptables-nft-restore` is not installed");
    }

    #[test]
    fn takes_the_plain_program_for_the_variant_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let plain = dir.path().join("iptables-restore");
        for (version, variant) in [
            ("iptables-restore v1.8.9 (nf_tables)", BackEnd::IptablesNft),
            ("iptables-restore v1.8.9 (legacy)", BackEnd::IptablesLegacy),
            ("iptables-restore v1.6.1", BackEnd::IptablesLegacy),
        ] {
            // Another test's child could inherit the open script, which would make it "busy".
            let draft = dir.path().join("draft");
            std::fs::write(&draft, format!("#!/bin/sh\necho '{version}'\n")).unwrap();
            let installed = std::process::Command::new("install").args([&draft, &plain]).status();
            assert!(installed.unwrap().success());
            let program_dirs = [dir.path().to_path_buf()];
            let found = find_variant(variant, &program_dirs).unwrap();
            assert_eq!(
                (found.restore, found.save),
                (plain.clone(), dir.path().join("iptables-save"))
            );
            let other = if variant == BackEnd::IptablesNft {
                BackEnd::IptablesLegacy
            } else {
                BackEnd::IptablesNft
            };
            assert!(find_variant(other, &program_dirs).is_err());
        }
    }
}
