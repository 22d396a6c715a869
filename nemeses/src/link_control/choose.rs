//! Detects which back ends work on this host by trying them, because versions, kernel modules and
//! permissions are unreliable indicators.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use super::{BackEnd, BlockedAddressPairs, LinkBackEnd, iptables, nftables, policy_rules};
use crate::ordered::CollectByInsertion;
use crate::{Error, Result};

/// Number of nodes with which to test whether a back end works on this host.
pub(super) const SELF_TEST_NODES: u8 = 2;

/// Opens a back end in the calling thread's namespace and checks that it can install, list and
/// remove all cuts between `n_nodes` nodes.
pub(super) fn open_in_current_namespace(
    back_end: BackEnd,
    program_dirs: &[PathBuf],
    n_nodes: u8,
) -> Result<Box<dyn LinkBackEnd>> {
    let mut opened: Box<dyn LinkBackEnd> = match back_end {
        BackEnd::IptablesLegacy | BackEnd::IptablesNft => {
            Box::new(iptables::IptablesBackEnd::open(back_end, program_dirs)?)
        }
        BackEnd::Nftables => Box::new(nftables::NftablesBackEnd::open()?),
        BackEnd::PolicyRules => Box::new(policy_rules::PolicyRulesBackEnd::open()?),
        BackEnd::Switch | BackEnd::Relay => {
            return Err(Error::Unusable(format!(
                "the `{}` network cannot be used as a back end of the kernel's router",
                back_end.name()
            )));
        }
    };
    match self_test(opened.as_mut(), n_nodes) {
        Ok(()) => Ok(opened),
        Err(error) => {
            opened.remove();
            Err(error)
        }
    }
}

fn self_test(back_end: &mut dyn LinkBackEnd, n_nodes: u8) -> Result<()> {
    // Use addresses that no node has, from the benchmarking range (RFC 2544, appendix C.2.2).
    let node = |number| Ipv4Addr::new(198, 18, 0, number);
    let pairs = (0..n_nodes)
        .flat_map(|from| (0..n_nodes).map(move |to| (from, to)))
        .filter(|(from, to)| from != to);
    let every_cut = pairs.map(|(from, to)| (node(from), node(to))).collect_btree();
    for cuts in [every_cut, BlockedAddressPairs::new()] {
        back_end.replace_cuts(&cuts)?;
        let installed = back_end.installed_cuts()?;
        if !installed.keys().eq(cuts.iter()) {
            return Err(Error::Unusable(format!(
                "installed {} rules that cut links, but the kernel lists a different set of {} \
                 rules",
                cuts.len(),
                installed.len()
            )));
        }
    }
    Ok(())
}
