//! Serialisation of a topology in a plan, as a shape string or as a table of racks. Deserialisation
//! validates the topology; serialisation always lists every rack.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};

use super::shape::DEFAULT_SPINES;
use super::subnets::Cidr;
use super::{DomainLatency, Rack, Topology, TopologyShape};

/// A topology as written in a plan, before validation.
pub(super) enum RawTopology {
    Shape(String),
    Table(RawTopologyTable),
}

/// A topology given as a list of racks, or as a shape with further settings.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "TopologyTable")]
pub(super) struct RawTopologyTable {
    /// A shape such as `3x2`, as an alternative to `racks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shape: Option<String>,
    /// The network from which subnets are allocated; 10.77.0.0/16 by default.
    #[serde(default)]
    cidr: Cidr,
    /// Number of spine switches that connect the leaf switches; 2 by default.
    #[serde(default = "default_spines")]
    spines: u32,
    /// One-way latency between failure domains, in microseconds.
    #[serde(default, skip_serializing_if = "DomainLatency::is_zero")]
    latency_us: DomainLatency,
    /// The racks, with all nodes.
    #[serde(default)]
    racks: Vec<Rack>,
}

fn default_spines() -> u32 {
    DEFAULT_SPINES
}

pub(super) fn default_zone() -> String {
    "zone1".into()
}

pub(super) fn default_region() -> String {
    "region1".into()
}

impl<'de> Deserialize<'de> for RawTopology {
    /// Deserialises a shape string or a table. Uses a visitor for better errors: an untagged enum
    /// could report only that no variant matched.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawTopology, D::Error> {
        struct RawTopologyVisitor;

        impl<'de> Visitor<'de> for RawTopologyVisitor {
            type Value = RawTopology;

            fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str("a shape such as \"3x2\", or a table with `racks`")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<RawTopology, E> {
                Ok(RawTopology::Shape(text.to_owned()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RawTopology, A::Error> {
                RawTopologyTable::deserialize(MapAccessDeserializer::new(map))
                    .map(RawTopology::Table)
            }
        }

        deserializer.deserialize_any(RawTopologyVisitor)
    }
}

impl TryFrom<RawTopology> for Topology {
    type Error = String;

    fn try_from(raw: RawTopology) -> Result<Topology, String> {
        let topology = match raw {
            RawTopology::Shape(shape) => shape.parse::<TopologyShape>()?.into(),
            RawTopology::Table(table) => {
                let racks = match (table.shape, table.racks) {
                    (Some(_), racks) if !racks.is_empty() => {
                        return Err(
                            "a topology must have either `shape` or `racks`, but not both".into()
                        );
                    }
                    (Some(shape), _) => Topology::from(shape.parse::<TopologyShape>()?).racks,
                    (None, racks) => racks,
                };
                Topology {
                    cidr: table.cidr,
                    spines: table.spines,
                    latency: table.latency_us,
                    racks,
                }
            }
        };
        topology.check()?;
        Ok(topology)
    }
}

impl From<Topology> for RawTopologyTable {
    fn from(topology: Topology) -> RawTopologyTable {
        RawTopologyTable {
            shape: None,
            cidr: topology.cidr,
            spines: topology.spines,
            latency_us: topology.latency,
            racks: topology.racks,
        }
    }
}

impl JsonSchema for Topology {
    fn schema_name() -> Cow<'static, str> {
        "Topology".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let table = generator.subschema_for::<RawTopologyTable>();
        json_schema!({
            "description": "Racks, zones and regions of the nodes.",
            "anyOf": [{ "type": "string", "pattern": "^[0-9]+(x[0-9]+){1,3}$" }, table],
        })
    }
}
