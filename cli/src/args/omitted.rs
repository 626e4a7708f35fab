//! Stand-ins for the commands that a build has left out. They accept any arguments, and say how to get the command.

use anyhow::Error;
use clap::{Arg, ArgMatches, Command};
use holdfast_host::features::{BACKUP, CONSOLE, Feature, KUBERNETES, NBD, OIDC, REPLICATION, S3};

const OPTIONAL: [(&str, Feature); 11] = [
    ("backup", BACKUP),
    ("console", CONSOLE),
    ("csi", KUBERNETES),
    ("iam", OIDC),
    ("image", NBD),
    ("login", OIDC),
    ("logout", OIDC),
    ("nbd", NBD),
    ("pod", KUBERNETES),
    ("replication", REPLICATION),
    ("s3", S3),
];

/// Adds a stand-in for each optional command that `root` lacks.
pub(super) fn with_stand_ins(root: Command) -> Command {
    OPTIONAL.into_iter().fold(root, |root, (name, feature)| {
        if root.find_subcommand(name).is_some() {
            return root;
        }
        let words = Arg::new("words").num_args(0..).trailing_var_arg(true).allow_hyphen_values(true);
        let about = format!("Not in this build; needs the feature '{}'", feature.name);
        root.subcommand(Command::new(name).about(about).disable_help_flag(true).arg(words))
    })
}

/// The error if a stand-in was called.
pub(super) fn refusal(matches: &ArgMatches) -> Option<Error> {
    let is_called = |(name, feature): &(&str, Feature)| !feature.is_built && matches.subcommand_name() == Some(name);
    OPTIONAL.into_iter().find(is_called).map(|(name, feature)| feature.missing(&format!("'holdfast {name}'")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stand_in_takes_the_arguments_of_the_real_command() {
        let root = with_stand_ins(Command::new("holdfast"));
        for words in ["holdfast s3", "holdfast s3 --help", "holdfast s3 serve --listen :9000"] {
            assert_eq!(root.clone().try_get_matches_from(words.split(' ')).unwrap().subcommand_name(), Some("s3"));
        }
        assert!(root.find_subcommand("csi").unwrap().get_about().unwrap().to_string().contains("'kubernetes'"));
    }
}
