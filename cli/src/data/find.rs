//! `holdfast find`: the tests of find(1), evaluated where the metadata is.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use holdfast_client_fuse::questions::Purpose;
use holdfast_volume::as_path;
use holdfast_volume::trees::{Expression, Found, Pending, Surroundings, Visitor, search};
use nix::libc;

use crate::common::admin::AdminArgs;
use crate::common::matches::{Matches, unless_unread};
use crate::common::output::show_path;
use crate::common::owners::{parse_group, parse_user};
use crate::common::trees::Walks;
use crate::common::values::parse_time_ns;

const FIND_HELP: &str = "\
These have the meaning that they have in GNU find:
  -name -iname -path -ipath -type -size -empty -links -inum -perm -user -group -uid -gid
  -atime -mtime -ctime -amin -mmin -cmin -newer -newermt -true -false
  -maxdepth -mindepth -xdev -prune -print -print0 ( ) ! -not -a -and -o -or
-newermt takes a date or time in UTC, or an age such as 2h. There are two more tests:
  -unused [+-]DAYS  as -atime, by the last open on any host, which is recorded to within a day
  -class NAME       the data of a regular file begins in this storage class

On a mount, your own permissions apply; with an address, those of the credential.
A directory precedes its entries; there is no other order. Symbolic links are not followed.
The exit status is 1 if a directory cannot be read. The rest is still searched.

Examples:
  holdfast find /mnt/data -user ann -size +1G -unused +90
  holdfast find :/data/.snapshots/monday -name '*.ckpt' -print0
  holdfast find --json :/data -type f -class cold";

#[derive(clap::Args, Debug)]
#[command(after_help = FIND_HELP, override_usage = "holdfast find [OPTIONS] [PATH]... [EXPRESSION]")]
pub(crate) struct FindArgs {
    /// Paths on a mount, or [HOST]:/VOLUME/PATH, and then the tests [default: .]
    #[arg(value_name = "ARGUMENT", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
    #[command(flatten)]
    admin: AdminArgs,
}

struct Host {
    now_ns: i64,
}

impl Surroundings for Host {
    fn now_ns(&self) -> i64 {
        self.now_ns
    }

    fn user(&self, text: &str) -> Result<u32> {
        parse_user(text)
    }

    fn group(&self, text: &str) -> Result<u32> {
        parse_group(text)
    }

    fn modified_ns(&self, path: &[u8]) -> Result<i64> {
        let found = as_path(path).symlink_metadata().with_context(|| show_path(as_path(path)))?;
        Ok(found.mtime().saturating_mul(1_000_000_000).saturating_add(found.mtime_nsec()))
    }

    fn time_ns(&self, text: &str) -> Result<i64> {
        parse_time_ns(text).map_err(anyhow::Error::msg)
    }
}

struct Finder<'a> {
    expression: &'a Expression,
    matches: &'a Matches,
    walks: &'a Walks,
}

impl Visitor for Finder<'_> {
    fn visit(&self, found: Found<'_>) -> io::Result<bool> {
        self.expression.apply(found, &mut |end| self.matches.add(found, end))
    }

    fn flush(&self) -> Pending<'_, ()> {
        if self.matches.is_waiting() {
            self.walks.clear();
        }
        Box::pin(std::future::ready(self.matches.flush()))
    }
}

pub(crate) async fn run(FindArgs { mut words, admin }: FindArgs) -> Result<ExitCode> {
    // SAFETY: the name ends with a zero, and no other thread uses the locale. Patterns match the characters of the user's.
    unsafe { libc::setlocale(libc::LC_CTYPE, c"".as_ptr()) };
    let json = words.pop_if(|last| last == "--json").is_some() || admin.json;
    let words = Vec::from_iter(words.iter().map(|it| it.as_encoded_bytes()));
    let (paths, tests) = words.split_at(words.iter().position(|it| Expression::begins_with(it)).unwrap_or(words.len()));
    let paths =
        if paths.is_empty() { vec![".".into()] } else { paths.iter().map(|it| PathBuf::from(as_path(it))).collect() };
    let host = Host { now_ns: SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos().try_into()? };
    let expression = match Expression::parse(tests, &host) {
        Ok(expression) => expression,
        Err(error) => {
            eprintln!("holdfast: {error:#}");
            return Ok(ExitCode::from(crate::EXIT_USAGE));
        }
    };
    let purpose = if expression.stays_on_device { Purpose::CountOneFileSystem } else { Purpose::Count };
    let (query, matches, walks) = (expression.query(json), Matches::new(json), Walks::begin(purpose, json));
    let finder = Finder { expression: &expression, matches: &matches, walks: &walks };
    let searching = walks.each(&admin, &paths, async |path, tree, _| {
        let outcome = search(&*tree?, path.as_os_str().as_encoded_bytes(), &query, &walks, &finder).await;
        unless_unread(outcome.map_err(|error| expression.explain(error)))
    });
    searching.await?;
    matches.finish()?;
    Ok(walks.exit_code())
}
