//! The options, text and JSON of the settings in [`holdfast_proto::settings`].

use std::time::Duration;

use clap::builder::TypedValueParser as _;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use holdfast_proto::settings::{ALL, Setting, Unit};
use holdfast_proto::volume::Policy;
use serde_json::Value;

use crate::common::output::{parse_quota, show_duration, show_size};
use crate::common::values::{on_or_off, one_of, parse_period};

/// The settings that a command line gives, with their values.
#[derive(Debug)]
pub(crate) struct SettingArgs(pub(super) Vec<(&'static Setting, u64)>);

impl SettingArgs {
    pub(super) fn get(&self, wanted: &Setting) -> Option<u64> {
        self.0.iter().find(|(setting, _)| setting.option == wanted.option).map(|(_, value)| *value)
    }
}

fn option(setting: &Setting) -> Arg {
    let arg = Arg::new(setting.option).long(setting.option).help(setting.help);
    match setting.unit {
        Unit::Seconds => {
            arg.value_name("DURATION").value_parser(|text: &str| parse_period(text).map(|it| it.as_secs()))
        }
        Unit::Timeout { min, max, .. } => arg.value_name("DURATION").value_parser(move |text: &str| {
            let seconds = parse_period(text).map_err(|error| error.to_string())?.as_secs();
            let [least, most] = [min, max].map(|bound| show_duration(Duration::from_secs(bound)));
            (min..=max).contains(&seconds).then_some(seconds).ok_or(format!("expected {least} to {most}"))
        }),
        Unit::Bytes => arg.value_name("SIZE").value_parser(parse_quota),
        Unit::Switch => arg.value_name("STATE").value_parser(on_or_off().map(u64::from)),
        Unit::Action(words) => {
            let index = move |word: String| words.iter().take_while(|it| **it != word).count() as u64;
            arg.value_name("ACTION").value_parser(one_of(words).map(index))
        }
    }
}

impl Args for SettingArgs {
    fn augment_args(command: Command) -> Command {
        command.args(ALL.iter().map(option))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(ALL.iter().filter_map(|it| Some((it, *matches.get_one::<u64>(it.option)?))).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|given| *self = given)
    }
}

/// The value of a setting, for people and for JSON.
pub(super) fn shown(setting: &Setting, policy: &Policy) -> (String, Value) {
    match (setting.unit, setting.effective(policy)) {
        (Unit::Seconds, 0) => ("off".to_owned(), 0.into()),
        (Unit::Seconds | Unit::Timeout { .. }, seconds) => {
            (show_duration(Duration::from_secs(seconds)), seconds.into())
        }
        (Unit::Bytes, 0) => ("none".to_owned(), 0.into()),
        (Unit::Bytes, bytes) => (show_size(bytes), bytes.into()),
        (Unit::Switch, value) => (setting.exact_text(policy), (value != 0).into()),
        (Unit::Action(_), _) => (setting.exact_text(policy), setting.exact_text(policy).into()),
    }
}
