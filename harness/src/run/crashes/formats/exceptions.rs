//! Reads the exceptions of Java, Node.js, .NET and Ruby: a headline, and then indented frames.

use super::{CrashReportReader, OpenReport, ReportHead, frame_at, split_location};
use crate::run::crashes::report::{FrameOwner, ReportSource, StackFrame};
use crate::run::crashes::{CrashReport, CrashSeverity};

pub(super) const UNCAUGHT: &str = "Exception in thread \"";

const RUNTIME_PACKAGES: [&str; 8] =
    ["java.", "javax.", "jdk.", "sun.", "com.sun.", "kotlin.", "scala.", "System."];
const LIBRARY_PACKAGES: [&str; 4] = ["com.google.", "io.netty.", "io.grpc.", "org.apache.commons."];

/// The ends of the types that the JVM throws with a message that names no statement.
const GENERIC_TYPES: [&str; 3] =
    ["OutOfBoundsException", "ArithmeticException", "ClassCastException"];

#[derive(Default)]
struct ExceptionReader {
    /// Node.js prints the location and the text of the statement that threw.
    statement: Option<(String, String)>,
    /// How many frames of the innermost cause have been read. They precede those of its wrappers.
    n_own_frames: usize,
    /// Whether another exception's headline has been seen, to which further frames belong.
    is_over: bool,
    /// Whether the frames are those of a suppressed exception.
    is_aside: bool,
}

pub(super) fn begin_uncaught(head: &ReportHead<'_>) -> Option<OpenReport> {
    let mut report = CrashReport::new("", "", CrashSeverity::Uncaught);
    let (thread, headline) = head.after.split_once("\" ")?;
    set_headline(headline, &mut report);
    report.has_left_main = thread == "main";
    Some(OpenReport::new(ExceptionReader::default(), report))
}

pub(super) fn begin_at_frame(head: &ReportHead<'_>) -> Option<OpenReport> {
    parse_frame(head.line)?;
    // A message can have several lines, and an error any name.
    let after_caret = head.earlier.iter().rposition(|it| is_caret_line(it)).map(|index| index + 1);
    let by_type = || head.earlier.iter().rposition(|it| find_error_type(it).is_some());
    let start = after_caret.or_else(by_type).or(head.earlier.len().checked_sub(1))?;
    let mut open = begin_with_headline(head.earlier, start)?;
    open.reader.read(head.line, &mut open.report);
    Some(open)
}

/// Node.js prints no frames for a value that is not an `Error`.
pub(super) fn begin_thrown_value(head: &ReportHead<'_>) -> Option<OpenReport> {
    let caret = head.earlier.iter().rposition(|it| is_caret_line(it))?;
    let mut open = begin_with_headline(head.earlier, caret + 1)?;
    open.report.frames.extend(frame_at(&head.earlier[caret.checked_sub(2)?], ""));
    open.report.marker = "--trace-uncaught".to_owned();
    Some(open)
}

fn is_caret_line(line: &str) -> bool {
    line.trim_start().bytes().all(|byte| byte == b'^')
}

fn begin_with_headline(earlier: &[String], start: usize) -> Option<OpenReport> {
    let mut report = CrashReport::default();
    let mut reader = ExceptionReader::default();
    set_headline(earlier.get(start)?, &mut report);
    report.lines = earlier[start..].to_vec();
    if let [.., location, code, caret] = &earlier[..start]
        && is_caret_line(caret)
    {
        report.severity = CrashSeverity::Fatal;
        reader.statement = Some((format!("{location}:"), code.trim().to_owned()));
    }
    Some(OpenReport::new(reader, report))
}

/// Returns the first word that names a type of error, and what follows it.
fn find_error_type(line: &str) -> Option<(&str, &str)> {
    let mut rest = line;
    loop {
        let (word, after) = rest.split_once(' ').unwrap_or((rest, ""));
        let name = word.trim_end_matches(':');
        let is_delimited = word.ends_with(':') || after.is_empty() || after.starts_with('[');
        if is_delimited && (name.ends_with("Error") || name.ends_with("Exception")) {
            return Some((name, after));
        }
        if after.is_empty() {
            return None;
        }
        rest = after;
    }
}

fn set_headline(line: &str, report: &mut CrashReport) {
    let is_name = |(name, _): &(&str, &str)| !name.contains([' ', ':']);
    let by_colon = || Some(line.split_once(": ").unwrap_or((line, ""))).filter(is_name);
    let (error_type, message) = find_error_type(line).or_else(by_colon).unwrap_or(("error", line));
    report.source = ReportSource::OtherInterpreter;
    report.error_type = error_type.to_owned();
    report.marker = error_type.to_owned();
    report.message = message.to_owned();
    report.is_source =
        error_type == "java.lang.NullPointerException" && message.starts_with("Cannot ");
    report.is_generic = GENERIC_TYPES.iter().any(|it| error_type.ends_with(it));
}

fn parse_frame(line: &str) -> Option<StackFrame> {
    let text = line.strip_prefix([' ', '\t'])?.trim_start().trim_end_matches([' ', '{']);
    if let Some((location, function)) =
        text.strip_prefix("from ").and_then(|it| it.split_once(":in "))
    {
        return frame_at(location, function);
    }
    let call = text.strip_prefix("at ")?.trim_start_matches("async ");
    let mut frame = match call.split_once('(') {
        Some((method, rest)) if !method.contains(' ') && !method.starts_with('/') => {
            parse_method_frame(method, rest.split(')').next()?)
        }
        Some((function, rest)) if call.ends_with(')') => {
            parse_script_frame(function.trim_end(), rest.strip_suffix(')')?)?
        }
        _ => parse_script_frame("", call)?,
    };
    frame.text = text.to_owned();
    Some(frame)
}

fn parse_method_frame(method: &str, location: &str) -> StackFrame {
    // A module or a class loader may come first. Lambdas and anonymous classes are numbered.
    let method = method.rsplit('/').next().unwrap_or(method);
    let name = method.rsplit('.').next().unwrap_or(method);
    let name = name.strip_prefix("lambda$").and_then(|it| it.split('$').next()).unwrap_or(name);
    let mut frame = frame_at(location, name).unwrap_or_else(|| StackFrame::new("", method, ""));
    if RUNTIME_PACKAGES.iter().any(|it| method.starts_with(it)) {
        frame.owner = FrameOwner::Runtime;
    } else if LIBRARY_PACKAGES.iter().any(|it| method.starts_with(it)) {
        frame.owner = FrameOwner::Dependency;
    }
    frame
}

fn parse_script_frame(function: &str, location: &str) -> Option<StackFrame> {
    if ["node:", "<anonymous>", "internal/", "index "].iter().any(|it| location.starts_with(it)) {
        return Some(StackFrame { owner: FrameOwner::Runtime, ..StackFrame::default() });
    }
    split_location(location).filter(|(path, _)| path.contains(char::is_alphabetic))?;
    // The receiver and the alias depend on the caller.
    let name = function.split(" [as ").next()?.rsplit('.').next()?;
    let mut frame = frame_at(location, name)?;
    if location.contains("/node_modules/") {
        frame.owner = FrameOwner::Dependency;
    }
    Some(frame)
}

impl CrashReportReader for ExceptionReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        let text = line.trim_start();
        if self.is_over {
            return false;
        }
        if let Some(frame) = parse_frame(line) {
            self.add_frame(frame, report);
        } else if let Some(cause) =
            line.strip_prefix("Caused by: ").or(text.strip_prefix("[cause]: "))
        {
            set_headline(cause, report);
            self.n_own_frames = 0;
            self.is_aside = false;
        } else if text.starts_with("Suppressed: ") {
            self.is_aside = true;
        } else if !text.starts_with("... ") && !line.starts_with("Node.js v") {
            self.is_over = is_caret_line(line) || find_error_type(line).is_some();
            return false;
        }
        true
    }
}

impl ExceptionReader {
    fn add_frame(&mut self, mut frame: StackFrame, report: &mut CrashReport) {
        if self.is_aside || self.n_own_frames == super::FRAMES_MAX {
            return;
        }
        if let Some((location, code)) = &self.statement
            && frame.text.contains(location)
        {
            frame.position.clone_from(code);
            report.is_generic |= self.n_own_frames == 0
                && frame.owner != FrameOwner::Runtime
                && !code.contains("throw ");
        } else if self.n_own_frames == 0 {
            // The messages that `assert` generates have the values in further lines.
            let signs =
                ["Cannot read propert", "Cannot set propert", "]: Expected ", "]: The expression"];
            report.is_generic |= signs.iter().any(|it| report.message.contains(it));
        }
        report.frames.insert(self.n_own_frames, frame);
        report.frames.truncate(super::FRAMES_MAX);
        self.n_own_frames += 1;
    }
}
