//! `holdfast key generate|status|rotate`: the master key of encrypted volumes.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use holdfast_admin::health::key_problems;
use holdfast_admin::master_keys::Rotation;
use holdfast_admin::text::counted;
use holdfast_proto::security::{Encryption, KeyHolder};
use holdfast_volmgr::MasterKey;
use serde_json::{Value, json};

use crate::common::admin::{Administer, print, print_only_copy};
use crate::common::output::{listing, row, with_path};

const KEY_HELP: &str = "\
Each encrypted volume has its own key, which the master key wraps. Give every volume manager the same
master key, with master_key_file or master_key_command in [volmgr]. Without it, the data is lost.

Examples:
  holdfast key generate /etc/holdfast/master.key
  holdfast volume create payroll --encrypt
  holdfast key status";

const GENERATE_HELP: &str = "\
A key file has one key of 64 hexadecimal digits per line, the newest last. '#' starts a comment.

Examples:
  holdfast key generate /etc/holdfast/master.key
  holdfast key generate | systemd-creds encrypt - /etc/credstore.encrypted/holdfast-key";

const ROTATE_HELP: &str = "\
All volume managers must be online and have the new key. Volumes stay mounted, and no data is
rewritten. If the command is interrupted, keep both keys and run it again.

Examples:
  holdfast key generate --append /etc/holdfast/master.key    # then copy it to all volume managers
  holdfast key rotate";

#[derive(Debug, Subcommand)]
#[command(after_help = KEY_HELP)]
pub(crate) enum MasterKeyCommand {
    /// Generate a random master key
    #[command(after_help = GENERATE_HELP)]
    Generate {
        /// Key file to create, with mode 0600 [default: standard output]
        file: Option<PathBuf>,
        /// Add the key to an existing file, for 'holdfast key rotate'
        #[arg(long, requires = "file")]
        append: bool,
    },
    /// Show the master keys that volumes need, and that each volume manager has
    Status {
        /// Make the volume managers read their key file or run their key command first
        #[arg(long)]
        reload: bool,
    },
    /// Wrap all volume keys with the newest master key
    #[command(after_help = ROTATE_HELP)]
    Rotate,
}

pub(crate) async fn run(Administer { command, admin: args }: Administer<MasterKeyCommand>) -> Result<()> {
    match command {
        MasterKeyCommand::Generate { file, append } => generate(file.as_deref(), append, args.json),
        MasterKeyCommand::Status { reload } => {
            let admin = args.connect().await?;
            let encryption = if reload { admin.reload_master_keys().await? } else { admin.encryption().await? };
            print(args.json, json_of(&encryption), text_of(&encryption))
        }
        MasterKeyCommand::Rotate => show_rotation(&args.connect().await?.rotate_master_key().await?, args.json),
    }
}

fn show_id(id: u64) -> String {
    format!("{id:016x}")
}

fn show_ids<'a>(ids: impl IntoIterator<Item = &'a u64>) -> Vec<String> {
    ids.into_iter().copied().map(show_id).collect()
}

fn generate(file: Option<&Path>, append: bool, json: bool) -> Result<()> {
    let key = MasterKey::new(holdfast_common::random_bytes().context("cannot get random numbers")?);
    let (id, line) = (show_id(key.id()), key.reveal());
    let Some(path) = file.filter(|path| *path != Path::new("-")) else {
        return print_only_copy(json, json!({ "id": id, "key": line.split(' ').next() }), &line);
    };
    store(path, &line, append).with_context(|| format!("cannot write a key to {}", path.display()))?;
    let next = if append { ", then run 'holdfast key rotate'" } else { "; without it, encrypted volumes are lost" };
    let text =
        format!("wrote master key {id} to {}\nback it up and copy it to every volume manager{next}", path.display());
    print(json, with_path(json!({ "id": id }), "file", path), text)
}

/// Never overwrites a key. Appending in place keeps the file's owner.
fn store(path: &Path, line: &str, append: bool) -> Result<()> {
    let mut file = match File::options().read(true).append(true).create_new(!append).mode(0o600).open(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => bail!("it exists; to add a key to it, use --append"),
        opened => opened?,
    };
    let mut text = Vec::new();
    (&file).take(file.metadata()?.len()).read_to_end(&mut text)?;
    let added = format!("{}{line}", if text.last().is_none_or(|last| *last == b'\n') { "" } else { "\n" });
    MasterKey::parse_list(&[&text, added.as_bytes()].concat())?;
    // Half a line would make the earlier keys unreadable too.
    file.write_all(added.as_bytes()).inspect_err(|_| _ = file.set_len(text.len() as u64))?;
    file.sync_all()?;
    Ok(holdfast_storage::sync_parent(&std::path::absolute(path)?)?)
}

/// The keys that some volume manager is given, and no volume needs.
fn unused(encryption: &Encryption) -> BTreeSet<u64> {
    let provided = encryption.volmgrs.iter().flat_map(|holder| &holder.report).flat_map(|report| &report.provided);
    provided.copied().filter(|id| encryption.used.iter().all(|used| used.master != *id)).collect()
}

/// All master keys, each with its numbers of volumes and stores.
fn keys(encryption: &Encryption) -> impl Iterator<Item = (String, u64, u64)> {
    let used = encryption.used.iter().map(|used| (show_id(used.master), used.volumes_count, used.stores_count));
    used.chain(unused(encryption).into_iter().map(|id| (show_id(id), 0, 0)))
}

fn json_of(encryption: &Encryption) -> Value {
    let holder = |KeyHolder { node, address, is_leader, report, .. }: &KeyHolder| {
        json!({
            "id": node,
            "address": address,
            "leader": is_leader,
            "keys": report.as_ref().map(|report| show_ids(&report.provided)),
            "error": report.as_ref().map(|report| &report.error).filter(|error| !error.is_empty()),
        })
    };
    let key = |(id, volumes, stores)| json!({ "id": id, "volumes_count": volumes, "stores_count": stores });
    json!({
        "keys": keys(encryption).map(key).collect::<Value>(),
        "volmgrs": encryption.volmgrs.iter().map(holder).collect::<Value>(),
        "problems": key_problems(encryption).into_iter().map(|problem| problem.text).collect::<Value>(),
    })
}

fn text_of(encryption: &Encryption) -> String {
    let holder = |holder: &KeyHolder| {
        let keys = match &holder.report {
            None => "not reported".to_owned(),
            Some(report) if report.provided.is_empty() => format!("none: {}", report.error),
            Some(report) => show_ids(&report.provided).join(", "),
        };
        row![holder.node, holder.address, keys]
    };
    let tables = [
        listing(
            ["MASTER KEY", "VOLUMES", "STORES"],
            keys(encryption).map(|(id, volumes, stores)| row![id, volumes, stores]),
        ),
        listing(["VOLMGR", "ADDRESS", "KEYS"], encryption.volmgrs.iter().map(holder)),
    ];
    let problems = key_problems(encryption).into_iter().map(|problem| problem.text + "\n");
    tables.iter().map(|table| format!("{}\n\n", table.trim_end())).chain(problems).collect()
}

fn show_rotation(
    Rotation { master, rewrapped_count, resealed_count, encryption }: &Rotation,
    json: bool,
) -> Result<()> {
    let (id, unused) = (show_id(*master), show_ids(unused(encryption).iter().filter(|id| *id != master)));
    let mut text = match (*rewrapped_count, *resealed_count) {
        (0, 0) => format!("nothing to rotate: no volume has a master key other than {id}, which is listed last"),
        (count, 0) => format!("rotated {} to master key {id}", counted(count, "volume")),
        (count, stores_count) => {
            format!("rotated {} and {} to master key {id}", counted(count, "volume"), counted(stores_count, "store"))
        }
    };
    if !unused.is_empty() {
        text += &format!(
            "\nthe volume managers no longer need {}; keep a copy for as long as you keep earlier backups of their state",
            unused.join(", ")
        );
    }
    print(json, json!({ "id": id, "rotated_volumes_count": rewrapped_count, "unused_keys": unused }), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_never_overwritten_and_never_appended_to_another_kind_of_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (path, keys) = (file.path(), [1, 2].map(|byte| MasterKey::new([byte; 32])));
        for (text, append) in [("[volmgr]\n", true), (keys[0].reveal().trim_end(), false)] {
            std::fs::write(path, text).unwrap();
            assert!(store(path, &keys[1].reveal(), append).is_err());
            assert_eq!(std::fs::read_to_string(path).unwrap(), text);
        }
        store(path, &keys[1].reveal(), true).unwrap();
        assert_eq!(MasterKey::parse_list(&std::fs::read(path).unwrap()).unwrap(), keys);
    }
}
