//! Describes one crash, and derives the key that tells it from others.

use squall_checker::history::crashes::CrashIdentity;

use super::message::{mask_values, to_key_part};
use super::runtime_errors::is_runtime_error;

/// Functions with these names fail on behalf of their callers.
const HELPER_NAMES: [&str; 12] = [
    "abort",
    "bug",
    "check",
    "checkerr",
    "crash",
    "die",
    "ensure",
    "expect",
    "fail",
    "invariant",
    "require",
    "unreachable",
];
const HELPER_PREFIXES: [&str; 4] = ["assert", "fatal", "must", "panic"];

/// Parts of the errors that any cut or closed connection causes, in lower case.
const CONNECTION_ERRORS: [&str; 12] = [
    "brokenpipe",
    "broken pipe",
    "connectionreset",
    "connection reset",
    "connectionrefused",
    "connection refused",
    "connectionaborted",
    "econnre",
    "epipe",
    "remotedisconnected",
    "timed out",
    "timeouterror",
];

/// How much a report says about the fate of its process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CrashSeverity {
    /// The program has logged an error that it may have handled.
    #[default]
    Logged,
    /// A thread or a request has ended, and perhaps the process.
    Uncaught,
    /// The process has ended.
    Fatal,
}

/// The runtime that printed a report. It decides how the process ends, if the report ends it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ReportSource {
    #[default]
    Native,
    Go,
    Rust,
    Python,
    /// The JVM, Node.js, .NET or Ruby.
    OtherInterpreter,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum FrameOwner {
    #[default]
    Store,
    Dependency,
    Runtime,
}

#[derive(Debug, Clone, Default)]
pub(super) struct StackFrame {
    /// Without the directories that depend on the checkout.
    pub(super) file: String,
    pub(super) function: String,
    /// Tells statements of one function apart: at best their text, and at worst their line.
    pub(super) position: String,
    pub(super) owner: FrameOwner,
    /// The frame as it was printed.
    pub(super) text: String,
}

impl StackFrame {
    pub(super) fn new(path: &str, function: &str, text: &str) -> StackFrame {
        StackFrame {
            file: path.rsplit('/').next().unwrap_or(path).to_owned(),
            function: function.to_owned(),
            text: text.trim().to_owned(),
            ..StackFrame::default()
        }
    }

    fn is_helper(&self) -> bool {
        let name = self.function.rsplit(['.', ':']).next().unwrap_or_default().to_lowercase();
        let name = name.trim_start_matches('_');
        HELPER_NAMES.contains(&name) || HELPER_PREFIXES.iter().any(|it| name.starts_with(it))
    }

    pub(super) fn to_place(&self, has_position: bool) -> String {
        let place = to_key_part(format!("{}:{}", self.file, self.function).trim_matches(':'));
        if has_position && !self.position.is_empty() {
            return format!("{place} ({})", to_key_part(&self.position));
        }
        place
    }
}

/// A stack trace, a failed assertion or a similar report.
#[derive(Debug, Clone, Default)]
pub(crate) struct CrashReport {
    /// Such as `KeyError`, `panic` or `SIGSEGV`.
    pub(super) error_type: String,
    pub(super) message: String,
    /// Whether the message is source code, and so has no values.
    pub(super) is_source: bool,
    /// Whether other statements could fail with the same message.
    pub(super) is_generic: bool,
    /// Whether a signal such as SIGSEGV, or a sanitizer, has ended the process.
    pub(super) is_memory_error: bool,
    /// Whether it ended only a thread, so that a slow exit is not its consequence.
    pub(super) is_of_thread: bool,
    /// Whether the error has passed through the main thread's outermost function.
    pub(super) has_left_main: bool,
    /// Whether it was read from the strings of JSON lines.
    pub(super) is_decoded: bool,
    pub(super) source: ReportSource,
    /// See [`CrashIdentity::earlier_keys`].
    pub(super) earlier_keys: Vec<String>,
    /// How many novel lines the stream had at the end of the report.
    pub(super) n_novel_lines: u64,
    /// The innermost comes first.
    pub(super) frames: Vec<StackFrame>,
    /// Text of one of the report's lines, for `log.never`.
    pub(super) marker: String,
    pub(crate) severity: CrashSeverity,
    /// The first and the last lines of the report.
    pub(crate) lines: Vec<String>,
    pub(crate) began_ns: u64,
    pub(super) ended_ns: u64,
}

impl CrashReport {
    pub(super) fn new(error_type: &str, message: &str, severity: CrashSeverity) -> CrashReport {
        CrashReport {
            error_type: error_type.to_owned(),
            message: message.trim().to_owned(),
            marker: error_type.to_owned(),
            severity,
            ..CrashReport::default()
        }
    }

    pub(super) fn with_marker(self, marker: &str) -> CrashReport {
        CrashReport { marker: marker.to_owned(), ..self }
    }

    pub(super) fn with_source(self, source: ReportSource) -> CrashReport {
        CrashReport { source, ..self }
    }

    /// Returns the innermost frame of the store, after that of a dependency in which it failed, and
    /// before the caller for which a helper failed.
    pub(super) fn decisive_frames(&self) -> Vec<&StackFrame> {
        let innermost = self.frames.iter().find(|it| it.owner != FrameOwner::Runtime);
        let mut frames = Vec::from_iter(innermost.filter(|it| it.owner == FrameOwner::Dependency));
        for frame in self.frames.iter().filter(|it| it.owner == FrameOwner::Store).take(3) {
            frames.push(frame);
            if !frame.is_helper() {
                break;
            }
        }
        frames
    }

    pub(crate) fn key(&self) -> String {
        let frames = self.decisive_frames();
        let message =
            if self.is_source { self.message.clone() } else { mask_values(&self.message) };
        let is_bare = !message.contains(char::is_alphabetic) || message.ends_with("ion failed");
        let has_position = self.is_generic || (is_bare && !self.is_source);
        let mut key = to_key_part(&self.error_type);
        if !message.is_empty() {
            key += &format!(": {}", to_key_part(&message));
        }
        if let Some(file) = self.file_of_system_error().filter(|_| frames.is_empty()) {
            key += &format!(" ({})", to_key_part(&mask_values(file)));
        }
        for (index, frame) in frames.iter().enumerate() {
            key += if index == 0 { " in " } else { " from " };
            key += &frame.to_place(has_position);
        }
        key
    }

    /// Node.js prints no frame for a failed asynchronous call, as in `ENOENT: …, open 'data/wal'`.
    fn file_of_system_error(&self) -> Option<&str> {
        let (code, rest) = self.message.strip_prefix('E')?.split_once(": ")?;
        let file = rest.strip_suffix('\'')?.rsplit(['/', '\'']).next();
        file.filter(|_| code.chars().all(|it| it.is_ascii_uppercase()))
    }

    /// Returns the type and the message, as they were printed.
    pub(crate) fn headline(&self) -> String {
        format!("{}: {}", self.error_type, self.message).trim_end_matches([':', ' ']).to_owned()
    }

    /// Returns the frame that a reader should look at first.
    pub(crate) fn own_frame(&self) -> Option<&str> {
        self.decisive_frames().last().map(|frame| frame.text.as_str())
    }

    pub(crate) fn is_about_connection(&self) -> bool {
        self.severity != CrashSeverity::Fatal && mentions_broken_connection(&self.headline())
    }

    /// Returns a regular expression that matches one of the report's lines.
    pub(crate) fn pattern(&self) -> String {
        regex::escape(&self.marker)
    }

    pub(crate) fn identity(&self) -> CrashIdentity {
        let is_assertion =
            self.error_type.contains("Assert") || self.message.to_lowercase().starts_with("assert");
        CrashIdentity {
            key: self.key(),
            error: self.headline(),
            frame: self.own_frame().map(str::to_owned),
            is_defect: self.is_memory_error || is_assertion,
            is_runtime_error: is_runtime_error(self),
            earlier_keys: self.earlier_keys.clone(),
        }
    }
}

pub(super) fn mentions_broken_connection(text: &str) -> bool {
    let text = text.to_lowercase();
    CONNECTION_ERRORS.iter().any(|it| text.contains(it))
}
