//! Merges the options of a run field by field, and knows which built-in systems take each option.

use crate::plan::options::run_options::{RunOptions, SCENARIO_CONFLICTS};

/// One field of [`RunOptions`].
struct OptionField {
    /// The field's path, such as `.test.seed`. Its last part is the option's ID.
    path: &'static str,
    /// The only systems that take the option, or none if all do.
    systems: &'static [&'static str],
    is_given: fn(&RunOptions) -> bool,
    copy: fn(&mut RunOptions, &RunOptions),
}

fn differs_from_default<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

macro_rules! fields {
    ($($systems:tt: $($($part:ident).+),+;)+) => {
        &[$($(OptionField {
            path: concat!($(".", stringify!($part)),+),
            systems: &$systems,
            is_given: |options| differs_from_default(&options.$($part).+),
            copy: |to, from| to.$($part).+.clone_from(&from.$($part).+),
        }),+),+]
    };
}

/// All options. A test compares this list with clap's.
const FIELDS: &[OptionField] = fields! {
    []: test.system, test.seed, test.time, test.faults, test.overlap, test.fault_every,
        test.fault_for, test.fault_intensity, test.disk_rules, test.flush_after_setup, test.network,
        test.pcap, test.workload, test.sql, test.feeds, test.clients, test.clients_per_key,
        test.rate, test.keys_at_once, test.ops_per_key, test.lasting_keys, test.reads, test.cas,
        test.deletes, test.retry, test.operation_timeout, test.bind, test.nodes, test.set,
        test.promises, test.spares, test.topology.topology, test.topology.cidr,
        test.topology.spines, test.topology.latency, test.topology.lb, test.topology.overlay, plan, scenario,
        upgrade.upgrade_from, upgrade.upgrade_variant, program.program, mode.runs, mode.keep_going, mode.stop_on_violation,
        mode.hold, mode.verbose, mode.exact;
    ["quorum"]: test.n, test.r, test.w, test.no_write_back, test.versions, test.clock_offset,
        test.extras.version_read, test.extras.digest_reads, test.extras.anti_entropy_ms,
        test.extras.no_hints, test.extras.reaping, test.extras.reap_after_ms,
        test.topology.placement, upgrade.schema_bug;
    ["raft"]: test.read_mode, test.snapshot_every;
    ["quorum", "raft"]: test.bug;
    ["etcd"]: test.serializable;
};

impl OptionField {
    fn id(&self) -> &'static str {
        self.path.rsplit('.').next().unwrap_or_default()
    }

    /// Returns whether a command line may not have both options. Call it in both directions.
    fn excludes(&self, other: &OptionField) -> bool {
        match self.id() {
            "exact" => ["runs", "stop_on_violation", "upgrade_from", "pcap"].contains(&other.id()),
            "scenario" => SCENARIO_CONFLICTS.contains(&other.id()),
            "plan" if ["system", "set", "promises"].contains(&other.id()) => false,
            id => id == "plan" && other.path.starts_with(".test."),
        }
    }
}

impl RunOptions {
    fn given_fields(&self) -> impl Iterator<Item = &'static OptionField> {
        FIELDS.iter().filter(|field| (field.is_given)(self))
    }

    /// Returns a given flag that only built-in systems other than `system` take.
    pub(in crate::plan::options) fn flag_of_other_system(&self, system: &str) -> Option<String> {
        let is_foreign =
            |it: &&OptionField| !it.systems.is_empty() && !it.systems.contains(&system);
        self.given_fields().find(is_foreign).map(|it| format!("--{}", it.id().replace('_', "-")))
    }

    /// Returns these options without those that `other` gives too.
    pub(crate) fn without(&self, other: &RunOptions) -> RunOptions {
        let mut rest = self.clone();
        other.given_fields().for_each(|field| (field.copy)(&mut rest, &RunOptions::default()));
        rest
    }

    /// Adds each option of `defaults` that these options neither give nor contradict.
    pub(crate) fn or(&self, defaults: &RunOptions) -> RunOptions {
        let (mut merged, is_own_mistake) = (self.clone(), self.test.contradiction().is_some());
        for field in defaults.without(self).given_fields() {
            let mut both = self.clone();
            (field.copy)(&mut both, defaults);
            if !self.given_fields().any(|own| own.excludes(field) || field.excludes(own))
                && (is_own_mistake || both.test.contradiction().is_none())
            {
                (field.copy)(&mut merged, defaults);
            }
        }
        merged
    }
}
