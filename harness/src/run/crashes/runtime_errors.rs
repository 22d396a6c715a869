//! Recognizes the errors with which a language stops a faulty program, such as a wrong index.
//!
//! An error that a program raises in its own words is not one of them: many programs end that way
//! on purpose.

use super::CrashReport;
use super::report::ReportSource;

/// Parts of the messages of Go's runtime. A lack of memory or threads is no bug.
const GO_MESSAGES: [&str; 13] = [
    "runtime error: ",
    " nil map",
    " closed channel",
    " nil channel",
    "interface conversion: ",
    "sync: ",
    "reflect: ",
    "concurrent map ",
    "all goroutines are asleep",
    "stack overflow",
    "checkptr: ",
    "unexpected signal",
    " called using nil ",
];

/// The starts of the messages of Rust's standard library. `Result::unwrap` often passes on an I/O
/// error.
const RUST_MESSAGES: [&str; 17] = [
    "called `Option::unwrap()`",
    "index out of bounds",
    "attempt to ",
    "range start ",
    "range end ",
    "slice index",
    "byte index",
    "begin <= end",
    "already borrowed",
    "already mutably borrowed",
    "RefCell already",
    "no entry found",
    "internal error: entered unreachable",
    "removal index",
    "insertion index",
    "capacity overflow",
    "overflow when ",
];

const PYTHON_TYPES: [&str; 9] = [
    "AttributeError",
    "IndexError",
    "KeyError",
    "NameError",
    "OverflowError",
    "RecursionError",
    "TypeError",
    "UnboundLocalError",
    "ZeroDivisionError",
];

/// The ends of the types of the JVM, .NET, JavaScript and C++.
const TYPE_ENDS: [&str; 17] = [
    "NullPointerException",
    "OutOfBoundsException",
    "ArithmeticException",
    "ClassCastException",
    "ConcurrentModificationException",
    "NegativeArraySizeException",
    "StackOverflowError",
    "NullReferenceException",
    "IndexOutOfRangeException",
    "DivideByZeroException",
    "InvalidCastException",
    "ReferenceError",
    "std::out_of_range",
    "std::length_error",
    "std::bad_optional_access",
    "std::bad_variant_access",
    "std::bad_function_call",
];

/// Parts of V8's messages. Libraries also use its types for a failed request.
const SCRIPT_MESSAGES: [&str; 7] = [
    "Cannot read propert",
    "Cannot set propert",
    "Cannot destructure",
    " is not a function",
    " is not iterable",
    "Assignment to constant",
    "Maximum call stack",
];

pub(super) fn is_runtime_error(report: &CrashReport) -> bool {
    let CrashReport { error_type, message, .. } = report;
    let has_known_type = TYPE_ENDS.iter().any(|it| error_type.ends_with(it));
    match report.source {
        ReportSource::Go => GO_MESSAGES.iter().any(|it| message.contains(it)),
        ReportSource::Rust => RUST_MESSAGES.iter().any(|it| message.starts_with(it)),
        ReportSource::Python => {
            PYTHON_TYPES.contains(&error_type.as_str()) || message.contains(" during iteration")
        }
        ReportSource::OtherInterpreter => {
            has_known_type || SCRIPT_MESSAGES.iter().any(|it| message.contains(it))
        }
        ReportSource::Native => has_known_type || error_type == "runtime error",
    }
}
