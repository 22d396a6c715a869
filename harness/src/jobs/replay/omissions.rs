//! Lists what a replay leaves out of the original run.

use squall_checker::verdict::Verdict;

use crate::report::result_summary::ResultSummary;
use crate::support::console::formatting::escape_text;
use crate::support::console::stdout;
use crate::support::exit;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReplayOmissions {
    /// Faults, writes and upgrades. A replay that passes without them proves nothing.
    pub(crate) essential: Vec<String>,
    /// Sentences on other differences.
    pub(crate) minor: Vec<String>,
    /// Sentences on what each operation of another tool's nemesis has become.
    pub(crate) translations: Vec<String>,
}

impl ReplayOmissions {
    pub(crate) fn print(&self) {
        for translation in &self.translations {
            stdout::print_note(translation);
        }
        let left_out = self.essential.iter().map(|what| format!("it omits {what}"));
        for difference in left_out.chain(self.minor.iter().cloned()) {
            stdout::print_note(&format!("the replay differs from the original run: {difference}"));
        }
    }

    /// Returns the exit code for a replay whose runs gave `code`, and says why if it is another.
    pub(crate) fn qualify(&self, code: u8) -> u8 {
        if code != exit::VALID || self.essential.is_empty() {
            return code;
        }
        let omitted = escape_text(&self.essential.join("; "));
        let headline = format!("the replay found no violation, but it omits {omitted}");
        ResultSummary::new(Verdict::Unknown, "unknown", headline).conclude()
    }
}
