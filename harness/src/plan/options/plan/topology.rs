//! Defines the options for failure domains: the layout of nodes, the latency between domains, and
//! the placement of replicas.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use squall_nemeses::Topology;
use squall_nemeses::topology::subnets::Cidr;
use squall_nemeses::topology::{DomainLatency, DomainTier};

use super::file::read_text;
use super::recognize::InputFileKind;
use crate::plan::Overlay;
use crate::support::codec::{self, SCHEMA, SourceDocument};
use crate::support::console::formatting::plural;
use crate::support::exit::usage;

/// Options that describe the network topology.
#[derive(Debug, Clone, Default, PartialEq, Serialize, clap::Args)]
pub(in crate::plan::options) struct TopologyArgs {
    /// Layout of the nodes in racks, zones and regions. `3x2` is three racks of two nodes each,
    /// `2x3x2` is two zones with that layout, and `2x2x3x2` is two regions of two such zones. Also
    /// accepts a .toml or .json file that contains a plan's `[topology]` table
    #[arg(long, value_name = "SHAPE", help_heading = "Topology")]
    pub(super) topology: Option<String>,

    /// IP address range to divide into one subnet per rack [default: 10.77.0.0/16]
    #[arg(long, value_name = "CIDR", help_heading = "Topology")]
    pub(super) cidr: Option<Cidr>,

    /// Number of spine switches that connect the racks' leaf switches [default: 2]
    #[arg(long, value_name = "NUM", help_heading = "Topology")]
    pub(super) spines: Option<u32>,

    /// One-way latency between racks in a zone, between zones in a region, and between regions:
    /// racks=500us,zones=2ms,regions=40ms. Requires the `switch` network (see `--network`)
    #[arg(long, value_name = "TIMES", value_parser = check_latency, help_heading = "Topology")]
    pub(super) latency: Option<String>,

    /// For the `quorum` store: how to spread the replicas of a key over racks, zones or regions,
    /// where possible [default: ring]
    #[arg(long, value_name = "POLICY", value_enum, help_heading = crate::stores::BUILT_IN_HEADING)]
    pub(super) placement: Option<PlacementArg>,

    /// Put a load balancer in front of the nodes: clients connect to one address, and NAT
    /// distributes their connections. Requires the `kernel` network (see `--network`)
    #[arg(long, help_heading = "Network")]
    pub(super) lb: bool,

    /// Connect nodes and clients through an overlay network with an MTU of 1450 bytes. Requires the
    /// `kernel` network (see `--network`)
    #[arg(long, value_name = "KIND", value_enum, help_heading = "Network")]
    pub(super) overlay: Option<Overlay>,
}

/// How the replicas of a key are placed across failure domains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum PlacementArg {
    /// On consecutive nodes of the hash ring, ignoring the topology
    Ring,
    /// In different racks
    Rack,
    /// In different zones
    Zone,
    /// In different regions
    Region,
    /// In different regions if there are several, otherwise in different zones, otherwise in
    /// different racks
    Domain,
}

/// Size limit for a topology file.
const TABLE_BYTES_MAX: u64 = 1 << 20;

impl TopologyArgs {
    pub(in crate::plan::options) fn has_layout(&self) -> bool {
        self.topology.is_some()
    }

    /// Returns whether an option is given that needs `--topology`.
    pub(in crate::plan::options) fn refines_layout(&self) -> bool {
        self.cidr.is_some() || self.spines.is_some() || self.latency.is_some()
    }

    /// Builds the topology from `--topology` and its related options, if it is given.
    ///
    /// # Errors
    /// A usage error that names the invalid value.
    pub(super) fn load_topology(&self) -> Result<Option<Topology>> {
        let Some(text) = &self.topology else { return Ok(None) };
        let to_usage_error = |error: String| {
            usage(
                format!("--topology {text}: {error}"),
                "see the \"Topology\" section of `squall run --help-all`",
            )
        };
        let read = if is_file_path(text) {
            read_topology_file(Path::new(text))
        } else {
            codec::from_value(&serde_json::Value::String(text.clone()))
                .map_err(|error| error.to_string())
        };
        let mut topology: Topology = read.map_err(to_usage_error)?;
        topology.cidr = self.cidr.unwrap_or(topology.cidr);
        topology.spines = self.spines.unwrap_or(topology.spines);
        topology.latency = self
            .latency
            .as_deref()
            .map_or(Ok(topology.latency), parse_latency)
            .map_err(to_usage_error)?;
        topology.check().map_err(to_usage_error)?;
        Ok(Some(topology))
    }

    /// Returns the number of nodes: that of the topology, else `requested`, else `default`.
    ///
    /// # Errors
    /// A usage error if `requested` contradicts the topology.
    pub(super) fn node_count(
        &self,
        topology: Option<&Topology>,
        requested: Option<u32>,
        default: u32,
    ) -> Result<u32> {
        let Some(topology) = topology else {
            return Ok(requested.unwrap_or(default));
        };
        let n_nodes = u32::try_from(topology.n_nodes())?;
        match requested {
            Some(requested) if requested != n_nodes => Err(usage(
                format!("--nodes {requested}: the topology has {}", plural(n_nodes as u64, "node")),
                "remove `--nodes`; the topology sets the number of nodes",
            )),
            _ => Ok(n_nodes),
        }
    }

    /// Maps each node to the failure domain used to spread replicas; empty for ring placement.
    ///
    /// # Errors
    /// A usage error if the placement needs a topology and there is none.
    pub(super) fn failure_domain_by_node(
        &self,
        topology: Option<&Topology>,
    ) -> Result<BTreeMap<String, String>> {
        let placement = self.placement.unwrap_or(PlacementArg::Ring);
        if placement == PlacementArg::Ring {
            return Ok(BTreeMap::new());
        }
        let Some(topology) = topology else {
            return Err(usage(
                "--placement: the cluster has no failure domains (racks, zones or regions)",
                "define them with `--topology`, such as `--topology 3x2`",
            ));
        };
        let tier = match placement {
            PlacementArg::Ring | PlacementArg::Rack => DomainTier::Rack,
            PlacementArg::Zone => DomainTier::Zone,
            PlacementArg::Region => DomainTier::Region,
            PlacementArg::Domain => {
                topology.widest_tier_with_several_domains().unwrap_or(DomainTier::Rack)
            }
        };
        let nodes = topology.racks.iter().flat_map(|rack| &rack.nodes);
        let domain =
            |node: &String| Some((node.clone(), topology.domain_of(node, tier)?.to_owned()));
        Ok(nodes.filter_map(domain).collect())
    }
}

/// Returns whether a `--topology` value names a file (or is `-`), rather than a layout such as
/// `3x2`.
fn is_file_path(text: &str) -> bool {
    text == "-" || text.contains(['.', '/'])
}

/// Reads a topology from a TOML or JSON file. Its fields may be at the top level or inside a
/// `topology` table.
fn read_topology_file(path: &Path) -> Result<Topology, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct FileWithTopologyTable {
        topology: Topology,
    }
    let text = read_text(path, TABLE_BYTES_MAX)?;
    let read = || {
        let parse = if text.trim_start().starts_with('{') {
            SourceDocument::from_json
        } else {
            SourceDocument::from_toml
        };
        let document = parse(&text)?.without_fields(&[SCHEMA])?;
        if document.value().get("topology").is_some() {
            document.deserialise().map(|FileWithTopologyTable { topology }| topology)
        } else {
            document.deserialise()
        }
    };
    read().map_err(|error: String| match InputFileKind::detect(&text) {
        None | Some(InputFileKind::Topology | InputFileKind::Empty) => error,
        Some(kind) => {
            let (what, hint) = kind.description_and_hint(path);
            format!("{what}; {hint}")
        }
    })
}

fn check_latency(text: &str) -> Result<String, String> {
    parse_latency(text).map(|_| text.to_owned())
}

/// Parses `racks=500us,zones=2ms,regions=40ms`, or any subset of it.
fn parse_latency(text: &str) -> Result<DomainLatency, String> {
    let mut latency = DomainLatency::default();
    for part in text.split(',') {
        let (tier, time) = part.split_once('=').ok_or_else(|| {
            format!(
                "`{part}` has no latency value; expected one or more of \
                 racks=500us,zones=2ms,regions=40ms"
            )
        })?;
        let field = match tier.trim() {
            "racks" => &mut latency.racks,
            "zones" => &mut latency.zones,
            "regions" => &mut latency.regions,
            other => {
                return Err(format!("unknown tier `{other}`; expected racks, zones or regions"));
            }
        };
        if *field > 0 {
            return Err(format!("`{}` is given twice", tier.trim()));
        }
        *field = parse_time_us(time.trim())?;
    }
    Ok(latency)
}

fn parse_time_us(text: &str) -> Result<u64, String> {
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    let factor = match unit {
        "us" => 1,
        "ms" => 1_000,
        "s" => 1_000_000,
        _ => return Err(format!("`{text}` is not a time; use a value such as 500us, 2ms or 1s")),
    };
    let number: u64 = number
        .parse()
        .map_err(|_| format!("`{text}` is not a time; use a value such as 500us, 2ms or 1s"))?;
    let us = number.checked_mul(factor).filter(|us| (1..=10_000_000).contains(us));
    us.ok_or_else(|| format!("`{text}` is not between 1us and 10s"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_latencies_and_refuses_the_rest() {
        let all = DomainLatency { racks: 500, zones: 2_000, regions: 40_000 };
        assert_eq!(parse_latency("racks=500us,zones=2ms,regions=40ms"), Ok(all));
        assert_eq!(
            parse_latency("regions=1s"),
            Ok(DomainLatency { regions: 1_000_000, ..DomainLatency::default() })
        );
        for wrong in [
            "",
            "5ms",
            "racks",
            "racks=",
            "racks=5",
            "racks=0us",
            "racks=-1ms",
            "racks=11s",
            "planets=1ms",
            "racks=1ms,racks=2ms",
            "racks=1ms,",
        ] {
            assert!(parse_latency(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_table_is_read_with_its_heading_and_without() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("racks.toml");
        let racks =
            "racks = [{ name = \"a\", nodes = [\"n1\"] }, { name = \"b\", nodes = [\"n2\"] }]\n";
        let read = |text: &str| {
            std::fs::write(&path, text).expect("room for a table");
            read_topology_file(&path)
        };
        let plain = read(racks).expect("a table");
        assert_eq!((plain.n_nodes(), plain.domains(DomainTier::Rack)), (2, vec!["a", "b"]));
        assert_eq!(read(&format!("[topology]\n{racks}")), Ok(plain));
        assert!(read("[topology]\nrakcs = []\n").expect_err("a typo").contains("rakcs"));
        assert!(
            read_topology_file(Path::new("/nowhere.toml"))
                .expect_err("no file")
                .contains("cannot read the file")
        );
    }
}
