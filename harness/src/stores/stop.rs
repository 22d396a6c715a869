//! How a node is asked to shut down in an upgrade.

use std::fmt;
use std::time::Duration;

use nix::sys::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The real-time signals, as Docker numbers them.
const REAL_TIME_MIN: i32 = 34;
const REAL_TIME_MAX: i32 = 64;

/// The signal that stops a node cleanly, and the time that the node gets for it.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeStopPolicy {
    pub(crate) signal: ShutdownSignal,
    /// `None` for the default.
    pub(crate) grace_period: Option<Duration>,
}

/// A signal, such as `SIGINT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ShutdownSignal(i32);

impl Default for ShutdownSignal {
    fn default() -> ShutdownSignal {
        ShutdownSignal(libc::SIGTERM)
    }
}

impl ShutdownSignal {
    #[allow(unsafe_code, reason = "real-time signals have no safe constructor")]
    pub(crate) fn to_signal(self) -> rustix::process::Signal {
        // SAFETY: the number is that of a signal, and only other programs receive it.
        unsafe { rustix::process::Signal::from_raw_unchecked(self.0) }
    }
}

/// Reads the forms that Docker accepts: `SIGINT`, `int`, `2` and `SIGRTMIN+3`.
impl TryFrom<String> for ShutdownSignal {
    type Error = String;

    fn try_from(text: String) -> Result<ShutdownSignal, String> {
        let upper = text.to_ascii_uppercase();
        let name = upper.strip_prefix("SIG").unwrap_or(&upper);
        let offset = |rest: &str| {
            if rest.is_empty() { Some(0) } else { rest.parse::<i8>().ok().map(i32::from) }
        };
        let number = if let Some(rest) = name.strip_prefix("RTMIN") {
            offset(rest).map(|it| REAL_TIME_MIN + it)
        } else if let Some(rest) = name.strip_prefix("RTMAX") {
            offset(rest).map(|it| REAL_TIME_MAX + it)
        } else if let Ok(signal) = format!("SIG{name}").parse::<Signal>() {
            Some(signal as i32)
        } else {
            text.parse().ok()
        };
        match number {
            Some(number @ (1..=31 | REAL_TIME_MIN..=REAL_TIME_MAX)) => Ok(ShutdownSignal(number)),
            _ => Err(format!("`{text}` is not a signal; write a name such as `SIGINT`")),
        }
    }
}

impl fmt::Display for ShutdownSignal {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Signal::try_from(self.0) {
            Ok(signal) => text.write_str(signal.as_str()),
            Err(_) => write!(text, "SIGRTMIN+{}", self.0 - REAL_TIME_MIN),
        }
    }
}

impl From<ShutdownSignal> for String {
    fn from(signal: ShutdownSignal) -> String {
        signal.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_has_a_name_or_a_number() {
        let parse = |text: &str| ShutdownSignal::try_from(text.to_owned()).map(String::from);
        for text in ["SIGINT", "int", "2"] {
            assert_eq!(parse(text).unwrap(), "SIGINT");
        }
        for text in ["SIGRTMIN+3", "37", "RTMAX-27"] {
            assert_eq!(parse(text).unwrap(), "SIGRTMIN+3");
        }
        for text in ["", "0", "32", "SIGFOO", "RTMAX+1"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
