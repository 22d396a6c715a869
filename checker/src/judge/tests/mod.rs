//! Tests that each check rule passes and fails when it should, and how verdicts combine, on small
//! purpose-built histories.

mod account;
mod answers;
mod guesses;
mod key_value;
mod key_value_oracle;
mod logs;
mod meaning;
mod merge;
mod mixed;
mod names;
mod one_way_in;
mod raft;
mod reading;
mod rules;
mod story;
mod strangers;
mod times;
mod traces;
mod vacuity;
mod wrapped;

use super::{Judgement, Judging, Traces, judge, judge_interpretations_at};
use crate::formats::{FieldNames, ReadOptions, understand};
use crate::history::History;
use crate::trace::NodeTraces;
use crate::transactions::Level;
use story::Story;

fn judged(story: &Story) -> Judgement {
    judge(&History::read(story.text().as_bytes()).unwrap(), Traces::AtHand(&NodeTraces::default()))
}

/// Checks an external history file, read with the given `--fields` value.
fn check_file(file: &[u8], fields: &str) -> Result<Judgement, String> {
    check_file_with(file, fields.parse()?, None)
}

fn check_file_with(
    file: &[u8],
    fields: FieldNames,
    level: Option<Level>,
) -> Result<Judgement, String> {
    let judging = Judging { model: fields.model(), ..Judging::default() };
    let options = ReadOptions { fields, ..ReadOptions::default() };
    let read = understand(file, &options, None).map_err(|error| error.to_string())?;
    Ok(judge_interpretations_at(&read.interpretations, Traces::Missing, &judging, level))
}

/// Returns the valid run with `change` applied to it.
fn good_but(change: impl FnOnce(&mut Story)) -> Story {
    let mut story = Story::good();
    change(&mut story);
    story
}
