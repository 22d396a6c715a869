//! Proposes fields as the times that a file lacks.

use rustc_hash::FxHashMap;

use super::super::clock::{RawTimestamp, suffix_unit_ns};
use super::super::columns::FieldColumn;
use super::super::content::DURATION_NAMES;
use super::super::dates::DAY_NS;
use super::super::roles::FieldRole::{self, Begin, Duration, End, Time};
use super::RoleProposal;
use crate::text::ImportAmbiguities;

/// The first and the last timestamp of each operation in one field.
type OperationTimestamps = Vec<Option<[i128; 2]>>;

pub(super) fn propose_times(
    fields: &[FieldColumn<'_>],
    file: &ImportAmbiguities,
) -> Vec<RoleProposal> {
    if !(file.lacks_real_time() || file.is_untimed || file.has_one_end()) {
        return Vec::new();
    }
    let timed =
        Vec::from_iter(fields.iter().filter_map(|field| Some((field, field.timestamps()?))));
    let known = |role: FieldRole| file.fields_with_role(role.option_name()).next();
    let (mut intervals, mut durations) = (Vec::new(), Vec::new());
    for (field, times) in &timed {
        let name = field.name.as_str();
        let has_two_lines = times.iter().flatten().any(|[begin, end]| begin < end);
        let is_named = field.name_contains(&DURATION_NAMES) || suffix_unit_ns(name).is_some();
        let is_duration = (is_named || field.has_time_units()) && known(Duration).is_none();
        let mut add_duration = |roles: &[(FieldRole, &str)]| {
            if is_duration {
                let mut proposal = RoleProposal::new(roles);
                match roles {
                    [_, (End, _)] => proposal.role = "the duration, and the row's time as the end",
                    [_, (Begin, _)] => {
                        proposal.role = "the duration, and the row's time as the start"
                    }
                    _ => {}
                }
                let unit = field.coarsest_duration_unit(times, file);
                proposal.items.extend(unit.map(|it| format!("duration_unit={it}")));
                durations.push(proposal);
            }
        };
        match (known(Time), known(Begin), known(End)) {
            (None, None, None) if has_two_lines => {
                intervals.push(RoleProposal::new(&[(Time, name)]))
            }
            (_, Some(_), _) => {
                intervals.push(RoleProposal::new(&[(End, name)]));
                add_duration(&[(Duration, name)]);
            }
            (_, _, Some(_)) => {
                intervals.push(RoleProposal::new(&[(Begin, name)]));
                add_duration(&[(Duration, name)]);
            }
            (Some(time), None, None) => {
                intervals.push(RoleProposal::new(&[(Begin, name)]));
                intervals.push(RoleProposal::new(&[(End, name), (Begin, time)]));
                // A line is mostly logged when its operation has ended.
                add_duration(&[(Duration, name), (End, time)]);
                add_duration(&[(Duration, name), (Begin, time)]);
            }
            (None, None, None) => {
                for (other, ends) in timed.iter().filter(|(other, _)| other.name != name) {
                    let (list, role) = if other.name_contains(&DURATION_NAMES) {
                        (&mut durations, Duration)
                    } else if could_be_intervals(times, ends) {
                        (&mut intervals, End)
                    } else {
                        continue;
                    };
                    list.push(RoleProposal {
                        fields: vec![name.to_owned(), other.name.clone()],
                        role: "the operations' times",
                        ..RoleProposal::new(&[(Begin, name), (role, &other.name)])
                    });
                }
            }
        }
    }
    intervals.extend(durations);
    intervals
}

/// Returns whether no operation ends before it begins, except that a few may pass midnight.
fn could_be_intervals(begins: &OperationTimestamps, ends: &OperationTimestamps) -> bool {
    let pairs = begins.iter().zip(ends).filter_map(|(begin, end)| begin.zip(*end));
    let mut backwards = pairs.clone().filter(|(begin, end)| begin > end && end[0] >= 0);
    let passes_midnight = |(begin, end): ([i128; 2], [i128; 2])| {
        (3 * DAY_NS / 4..DAY_NS).contains(&begin[0]) && end[0] < DAY_NS / 4
    };
    2 * backwards.clone().count() <= pairs.count() && backwards.all(passes_midnight)
}

impl FieldColumn<'_> {
    /// Parses the values as timestamps. Returns `None` if one is not, or if they are all equal and no
    /// durations.
    fn timestamps(&self) -> Option<OperationTimestamps> {
        let time = |json: &str| {
            RawTimestamp::parse(json).map(|stamp| match stamp {
                RawTimestamp::Number(time) | RawTimestamp::Date(time) => Some(time),
                RawTimestamp::Never => None,
            })
        };
        let both = |values: &Option<[&str; 2]>| match values {
            Some([first, last]) => Some(time(first)?.zip(time(last)?).map(<[i128; 2]>::from)),
            None => Some(None),
        };
        let times: OperationTimestamps = self.values.iter().map(both).collect::<Option<_>>()?;
        let mut all = times.iter().flatten().flatten();
        let first = all.next()?;
        (all.any(|time| time != first) || self.name_contains(&DURATION_NAMES)).then_some(times)
    }

    /// Returns whether all values are like `1.2ms`.
    fn has_time_units(&self) -> bool {
        self.present().all(|(_, json)| json.ends_with("s\""))
    }

    /// Returns the coarsest unit in which most `durations` fit between two operations of a process.
    fn coarsest_duration_unit(
        &self,
        durations: &OperationTimestamps,
        file: &ImportAmbiguities,
    ) -> Option<&'static str> {
        if file.lacks_unit || self.has_time_units() || suffix_unit_ns(&self.name).is_some() {
            return None;
        }
        let mut previous_ns: FxHashMap<u64, u64> = FxHashMap::default();
        let ratios = self.history.operations.iter().zip(durations).filter_map(|(it, duration)| {
            let time_ns = if file.lacks_completions { it.invoked_ns } else { it.returned_ns()? };
            let gap_ns = time_ns.abs_diff(previous_ns.insert(it.process, time_ns)?);
            (i128::from(gap_ns) * 1_000_000_000).checked_div((*duration)?[1])
        });
        let mut ratios: Vec<i128> = ratios.collect();
        ratios.sort_unstable();
        let longest_ns = *ratios.get(ratios.len() / 2)?;
        let fits = |unit: &&str| suffix_unit_ns(&format!("_{unit}")) <= Some(2 * longest_ns);
        ["s", "ms", "us", "ns"].into_iter().find(fits)
    }
}
