//! Wraps the arguments of a subcommand, which clap builds only when that subcommand is used.

use std::ops::Deref;

use clap::builder::Resettable;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// The arguments of a subcommand. The wrapper keeps the subcommand's own description in the help,
/// instead of replacing it with the doc comment of `T`.
#[derive(Debug)]
pub(super) struct DeferredArgs<T>(T);

impl<T> Deref for DeferredArgs<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: FromArgMatches> FromArgMatches for DeferredArgs<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        T::from_arg_matches(matches).map(DeferredArgs)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl<T: Args> Args for DeferredArgs<T> {
    fn augment_args(command: Command) -> Command {
        with_description_of(&command.clone(), T::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        with_description_of(&command.clone(), T::augment_args_for_update(command))
    }
}

fn with_description_of(original: &Command, command: Command) -> Command {
    command
        .about(Resettable::from(original.get_about().cloned()))
        .long_about(Resettable::from(original.get_long_about().cloned()))
}
