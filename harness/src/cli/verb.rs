//! Wraps the arguments of a subcommand, which clap builds only when that subcommand is used.

use std::ops::Deref;

use clap::builder::Resettable;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// The arguments of a subcommand. The wrapper keeps the subcommand's own description in the help,
/// instead of replacing it with the doc comment of `T`.
#[derive(Debug)]
pub(super) struct Flags<T>(T);

impl<T> Deref for Flags<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: FromArgMatches> FromArgMatches for Flags<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        T::from_arg_matches(matches).map(Flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl<T: Args> Args for Flags<T> {
    fn augment_args(command: Command) -> Command {
        described_as(&command.clone(), T::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        described_as(&command.clone(), T::augment_args_for_update(command))
    }
}

fn described_as(verb: &Command, command: Command) -> Command {
    command
        .about(Resettable::from(verb.get_about().cloned()))
        .long_about(Resettable::from(verb.get_long_about().cloned()))
}
