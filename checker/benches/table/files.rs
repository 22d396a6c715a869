//! Writes a simulated history in the formats whose readers the table compares.

use std::io::{self, Write};

use super::simulate::{HistgenAction, HistgenOperation, NULL, write_history};

/// All but `Operations` support only reads and writes that have completed.
#[derive(Clone, Copy)]
pub(super) enum BenchFormat {
    Operations,
    Native,
    Csv,
    Edn,
}

impl BenchFormat {
    /// Times are written in units of `tick_ns`, except in `Operations`.
    pub(super) fn write(
        self,
        operations: &[HistgenOperation],
        tick_ns: u64,
        out: &mut impl Write,
    ) -> io::Result<()> {
        match self {
            BenchFormat::Operations => write_history(operations, out),
            BenchFormat::Csv => write_rows(operations, tick_ns, out),
            BenchFormat::Native | BenchFormat::Edn => self.write_events(operations, tick_ns, out),
        }
    }

    fn write_events(
        self,
        operations: &[HistgenOperation],
        tick_ns: u64,
        out: &mut impl Write,
    ) -> io::Result<()> {
        let events = operations
            .iter()
            .flat_map(|it| [(it.invoked_ns, "invoke", it), (it.returned_ns, "ok", it)]);
        let mut events = Vec::from_iter(events);
        // Within a tick, the lines keep the order in which the events happened.
        events.sort_by_key(|(time_ns, ..)| *time_ns);
        for (time_ns, kind, operation @ HistgenOperation { process, key, .. }) in events {
            let time = time_ns / tick_ns;
            let (f, value) = function_and_value(operation, kind == "ok");
            if let BenchFormat::Edn = self {
                let value = value.as_deref().unwrap_or("nil");
                writeln!(
                    out,
                    "{{:time {time}, :type :{kind}, :process {process}, :f :{f}, :value [{key} {value}]}}"
                )?;
            } else {
                let value = value.as_deref().unwrap_or("null");
                writeln!(
                    out,
                    r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","key":"{key}","value":{value}}}"#
                )?;
            }
        }
        Ok(())
    }
}

fn write_rows(
    operations: &[HistgenOperation],
    tick_ns: u64,
    out: &mut impl Write,
) -> io::Result<()> {
    writeln!(out, "client,op,key,value,start,end")?;
    for operation @ HistgenOperation { process, key, invoked_ns, returned_ns, .. } in operations {
        let (f, value) = function_and_value(operation, true);
        let [start, end] = [invoked_ns, returned_ns].map(|it| it / tick_ns);
        writeln!(out, "{process},{f},{key},{},{start},{end}", value.unwrap_or_default())?;
    }
    Ok(())
}

fn function_and_value(
    operation: &HistgenOperation,
    is_complete: bool,
) -> (&'static str, Option<String>) {
    match operation.action {
        HistgenAction::Write(value) => ("write", Some(value.to_string())),
        _ => (
            "read",
            (is_complete && operation.observed != NULL).then(|| operation.observed.to_string()),
        ),
    }
}
