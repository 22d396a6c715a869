//! Adapts the built-in quorum store to the simulator.

use squall_node::bugs::PlantedBug;
use squall_node::members::{MemberTable, NodeIndex, SharedStr};
use squall_node::message::{ReplyBody, RequestBody};
use squall_node::quorum::{QuorumConfig, QuorumCore, VersioningScheme};
use squall_node::ring::{HashRing, VNODES_DEFAULT};
use squall_workloads::{
    ClientFunction, ClientOutcome, ObservedValue, OperationArgument, OperationError, RequestResult,
    StoreRequest,
};

use super::SimStore;
use crate::plan::node_names;
use crate::stores::quorum::{QuorumSettings, VersionSchemeOption, siblings_to_list};

/// The configuration of a simulated quorum cluster.
pub(in crate::run::sim) struct SimQuorumStore {
    /// One configuration per node.
    configs: Vec<QuorumConfig>,
    ring: HashRing,
}

impl SimQuorumStore {
    /// Creates the node configurations of a simulated quorum cluster.
    ///
    /// # Errors
    /// If a setting is invalid; the message names it.
    pub(in crate::run::sim) fn new(settings: &QuorumSettings) -> Result<SimQuorumStore, String> {
        let names = node_names(settings.nodes);
        let members = MemberTable::new(names.iter().map(String::as_str))?;
        let planted = PlantedBug::new(settings.bug)?;
        let domains: Vec<SharedStr> = members
            .names()
            .iter()
            .filter_map(|name| settings.domains.get(&**name))
            .map(|domain| domain.as_str().into())
            .collect();
        let config = |me: NodeIndex| QuorumConfig {
            me,
            n: settings.n as usize,
            r: settings.r as usize,
            w: settings.w as usize,
            write_back: settings.write_back,
            versions: match settings.versions {
                VersionSchemeOption::Quorum => VersioningScheme::Quorum,
                VersionSchemeOption::WallClock => VersioningScheme::WallClock,
                VersionSchemeOption::CoordinatorLocal => VersioningScheme::CoordinatorLocal,
                VersionSchemeOption::Hlc => VersioningScheme::Hlc,
                VersionSchemeOption::Vector => VersioningScheme::Vector,
            },
            version_read: settings.extras.version_read,
            digest_reads: settings.extras.digest_reads,
            upkeep: settings.extras.to_maintenance_config(),
            clock_offset_ms: settings
                .clock_offset_ms
                .get(members.name(me).as_ref())
                .copied()
                .unwrap_or(0),
            vnodes: VNODES_DEFAULT,
            domains: domains.clone(),
            // The defaults of the node's command line; a test checks that they match.
            call_timeout_ms: 300,
            op_timeout_ms: 1000,
            planted,
            members: members.clone(),
        };
        let configs: Vec<QuorumConfig> = members.indices().map(config).collect();
        configs[0].check()?;
        let ring = HashRing::new(&members, VNODES_DEFAULT).with_failure_domains(&domains);
        Ok(SimQuorumStore { configs, ring })
    }
}

impl SimStore for SimQuorumStore {
    type Core = QuorumCore;

    fn members(&self) -> &MemberTable {
        &self.configs[0].members
    }

    fn node_factory(&self, _seed: u64) -> Box<dyn Fn(NodeIndex, u64) -> QuorumCore> {
        let (configs, ring) = (self.configs.clone(), self.ring.clone());
        Box::new(move |at, incarnation| {
            QuorumCore::with_ring(configs[usize::from(at.0)].clone(), ring.clone(), incarnation)
        })
    }

    fn replicas(&self, key: &str) -> Option<Vec<String>> {
        let homes = self.ring.home_replicas(key, self.configs[0].n);
        Some(homes.into_iter().map(|home| self.members().name(home).to_string()).collect())
    }

    fn encode_request(&self, request: &StoreRequest) -> RequestBody {
        // This store has no transactions and refuses even an empty one.
        let StoreRequest::Operation(operation) = request else {
            return RequestBody::Transaction { parts: Vec::new() };
        };
        let key = operation.key.clone();
        match operation.argument {
            OperationArgument::Value(value) => {
                RequestBody::Put { key, value: value.to_string().into() }
            }
            OperationArgument::None if operation.f == ClientFunction::Write => {
                RequestBody::Delete { key }
            }
            OperationArgument::None | OperationArgument::Pair(..) => RequestBody::Get { key },
        }
    }

    fn decode_response(&self, request: &StoreRequest, response: ReplyBody) -> RequestResult {
        let f = match request.operation() {
            Ok(operation) => operation.f,
            Err(note) => return (ClientOutcome::Failed(note), Vec::new()),
        };
        let outcome = match (response, f) {
            (ReplyBody::Value { value, .. }, ClientFunction::Read) => {
                ClientOutcome::Ok(ObservedValue::from_text(value.as_deref()))
            }
            (ReplyBody::Siblings { values }, ClientFunction::Read) => ClientOutcome::Ok(
                siblings_to_list(values.iter().map(|sibling| sibling.value.as_deref())),
            ),
            (ReplyBody::Stored { .. }, ClientFunction::Write) => {
                ClientOutcome::Ok(ObservedValue::Nothing)
            }
            (ReplyBody::Failed { kind, message, .. }, _) => {
                ClientOutcome::Failed(OperationError::new(kind.to_string(), message.to_string()))
            }
            (ReplyBody::Unknown { kind, message }, _) => {
                ClientOutcome::Unknown(OperationError::new(kind.to_string(), message.to_string()))
            }
            (other, _) => {
                ClientOutcome::Unknown(OperationError::new("wrong-reply", format!("{other:?}")))
            }
        };
        (outcome, Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::Ipv4Addr;

    use clap::Parser;
    use squall_node::cli::{RunNodeCommand, StoreSubcommand};

    use squall_node::quorum::MaintenanceConfig;

    use super::*;
    use crate::stores::quorum_extras::QuorumAdvancedOptions;
    use crate::stores::{Member, NodeFiles, NodePeers, SystemPlan};

    #[derive(Parser)]
    struct QuorumNodeCli {
        #[command(flatten)]
        node: RunNodeCommand,
    }

    #[test]
    fn a_simulated_node_has_the_parameters_of_a_started_one() {
        let settings = QuorumSettings {
            nodes: 5,
            n: 3,
            r: 1,
            w: 3,
            write_back: false,
            versions: VersionSchemeOption::WallClock,
            clock_offset_ms: BTreeMap::from([("n2".into(), -7)]),
            domains: (1..=5)
                .map(|number| (format!("n{number}"), format!("rack{}", number % 3)))
                .collect(),
            extras: QuorumAdvancedOptions {
                digest_reads: true,
                anti_entropy_ms: Some(70),
                ..QuorumAdvancedOptions::DEFAULT
            },
            bug: None,
        };
        let member = |number: u8| Member {
            id: format!("n{number}"),
            address: Ipv4Addr::new(10, 77, 0, number),
        };
        let members: Vec<Member> = (1..=5).map(member).collect();
        let files = NodeFiles { data: "data".into(), trace: "trace".into(), gate: None };
        let system = SystemPlan::Quorum(settings.clone()).open().unwrap();
        let command = system.command(&members[1], NodePeers::from(&members[..]), &files);
        // The first argument, `node`, takes the place of the program name.
        let StoreSubcommand::Quorum(args) =
            QuorumNodeCli::try_parse_from(&command.args).unwrap().node.store
        else {
            panic!("a quorum node was asked for");
        };
        let config = &SimQuorumStore::new(&settings).unwrap().configs[1];
        assert_eq!(config.members.name(config.me).as_ref(), args.node.id);
        assert_eq!((config.n, config.r, config.w), (args.n, args.r, args.w));
        assert_eq!(
            (config.write_back, config.versions, config.vnodes),
            (args.write_back, args.versions, args.vnodes)
        );
        assert_eq!(
            (config.digest_reads, config.version_read),
            (args.digest_reads, args.version_read)
        );
        let upkeep = MaintenanceConfig {
            anti_entropy_ms: args.anti_entropy_ms,
            hints: args.hints,
            reaping: args.reaping,
            reap_after_ms: args.reap_after_ms,
        };
        assert_eq!(config.upkeep, upkeep);
        assert_eq!(
            (config.clock_offset_ms, config.call_timeout_ms, config.op_timeout_ms),
            (args.clock_offset_ms, args.call_timeout_ms, args.op_timeout_ms)
        );
    }
}
