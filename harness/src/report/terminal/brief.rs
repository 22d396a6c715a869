//! Selects the default output of `squall run`: the most important lines that fit on one screen.

/// The most lines that `squall run` prints to stdout without `--verbose`. The seed, the expected
/// duration and the progress go to stderr, and take up to five more.
pub(in crate::report) const LINES_MAX: usize = 15;

const OMITTED: &str = "  … more in report.txt, or with `--verbose`\n";

/// Takes the place of omitted evidence, so that the lines around it do not look complete.
const CUT: &str = "  … evidence cut here; more in report.txt, or with `--verbose`\n";

/// How much a reader needs a paragraph of the verdict, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::report) enum ParagraphImportance {
    /// Never shown in the brief output.
    VerboseOnly,
    Background,
    Note,
    OtherFinding,
    Evidence,
    /// The numbers of operations and faults.
    Counts,
    /// A paragraph that suggests why the violation happened, such as a file lost in a power failure.
    LikelyCause,
    /// The paragraph says what ran, or where the evidence is saved.
    Context,
    KeyEvidence,
    /// The nodes of the violation, or its fault.
    Cause,
    /// The verdict, the damage, the counterexample and known bugs, which are never omitted.
    Verdict,
}

/// One or more printed lines, which are kept or omitted together.
#[derive(Debug)]
pub(in crate::report) struct ReportParagraph {
    pub(in crate::report) importance: ParagraphImportance,
    pub(in crate::report) text: String,
}

/// Counts the lines of at least this importance, and the one that says that there is more.
pub(in crate::report) fn lines_from(
    least: ParagraphImportance,
    paragraphs: &[ReportParagraph],
) -> usize {
    let essential = paragraphs.iter().filter(|it| it.importance >= least);
    1 + essential.map(|paragraph| paragraph.text.lines().count()).sum::<usize>()
}

/// Joins the paragraphs, omitting the least important ones until at most `lines_max` lines remain.
/// One line says so if anything was omitted for lack of room. That line stands where evidence was
/// cut, or else at the end.
pub(in crate::report) fn fit_to_lines(
    mut paragraphs: Vec<ReportParagraph>,
    lines_max: usize,
) -> String {
    paragraphs.retain(|paragraph| paragraph.importance != ParagraphImportance::VerboseOnly);
    let (mut footer, mut is_cut) = ("", false);
    loop {
        let texts = paragraphs.iter().map(|paragraph| paragraph.text.as_str());
        let text: String = texts.chain([footer]).collect();
        // Among equally important paragraphs, remove the last one first.
        let least = (0..paragraphs.len()).rev().min_by_key(|&index| paragraphs[index].importance);
        match least.filter(|&index| paragraphs[index].importance != ParagraphImportance::Verdict) {
            Some(index) if text.lines().count() > lines_max => {
                let removed = paragraphs.remove(index);
                if removed.importance == ParagraphImportance::Evidence && !is_cut {
                    is_cut = true;
                    let importance = ParagraphImportance::Verdict;
                    paragraphs.insert(index, ReportParagraph { importance, text: CUT.into() });
                }
                footer = if is_cut { "" } else { OMITTED };
            }
            _ => return text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitted(lines_max: usize) -> String {
        let paragraphs = [
            (ParagraphImportance::Context, "what ran\n"),
            (ParagraphImportance::Verdict, "INVALID\n"),
            (ParagraphImportance::Evidence, "first\n"),
            (ParagraphImportance::Evidence, "second\n"),
            (ParagraphImportance::Note, "a note\non two lines\n"),
            (ParagraphImportance::VerboseOnly, "counters\n"),
        ];
        let paragraph =
            |(importance, text): (_, &str)| ReportParagraph { importance, text: text.into() };
        fit_to_lines(paragraphs.map(paragraph).into(), lines_max)
    }

    #[test]
    fn the_least_important_paragraphs_are_omitted_and_the_reader_is_told() {
        assert_eq!(fitted(6), "what ran\nINVALID\nfirst\nsecond\na note\non two lines\n");
        assert_eq!(fitted(5), format!("what ran\nINVALID\nfirst\nsecond\n{OMITTED}"));
        assert_eq!(fitted(4), format!("what ran\nINVALID\nfirst\n{CUT}"));
        assert_eq!(fitted(0), format!("INVALID\n{CUT}"));
    }

    #[test]
    fn a_cut_in_the_middle_of_the_evidence_is_marked_where_it_is() {
        use ParagraphImportance::{Evidence, KeyEvidence};
        let lines =
            [(KeyEvidence, "T1\n"), (Evidence, "T2\n"), (Evidence, "T3\n"), (KeyEvidence, "T4\n")];
        let paragraphs =
            lines.map(|(importance, text)| ReportParagraph { importance, text: text.into() });
        assert_eq!(fit_to_lines(paragraphs.into(), 3), format!("T1\n{CUT}T4\n"));
    }
}
