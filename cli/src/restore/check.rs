//! Finds the files that an import would lose, before anything is changed.

use anyhow::{Result, bail};
use holdfast_common::InodeId;
use holdfast_metanode::{ImportLoss, Table as Metadata};
use holdfast_proto::control::Volume;
use serde_json::Value;

use super::inventory;
use crate::admin::Admin;

/// Files that a message names.
const EXAMPLES_MAX: usize = 5;

/// Result of the check.
pub(super) struct Check {
    loss: ImportLoss,
    silent_disks_count: usize,
    /// The volume is served, but its metadata could not be read: why not.
    uncompared: Option<anyhow::Error>,
}

impl Check {
    /// `present` is the volume's metadata, if the volume is served. It must be read first, so that the disks list all that it names.
    pub(super) async fn run(
        admin: &mut Admin,
        volume: &Volume,
        copy: &Metadata,
        present: Result<Option<Metadata>>,
    ) -> Result<Self> {
        let (inventory, silent_disks_count) = inventory::take(admin, volume).await?;
        let loss = copy.import_loss(&inventory, present.as_ref().ok().and_then(Option::as_ref));
        Ok(Self { loss, silent_disks_count, uncompared: present.err() })
    }

    fn is_complete(&self) -> bool {
        self.loss.files.is_empty()
    }

    /// How many files cannot be restored, as a sentence.
    pub(super) fn describe(&self, copy: &Metadata) -> String {
        if self.is_complete() {
            return "the data of all files was found".to_owned();
        }
        let mut text =
            format!("{} cannot be restored ({})", counted(&self.loss.files), examples(copy, &self.loss.files));
        if self.silent_disks_count > 0 {
            text += &format!("; disks that did not answer, and may have the data: {}", self.silent_disks_count);
        }
        text
    }

    /// Refuses an import that would destroy files which nobody has changed, and which can be read now.
    pub(super) fn refuse_destruction(&self, copy: &Metadata) -> Result<()> {
        const ADVICE: &str = "Nothing was changed. Copy these files elsewhere, or use a newer export; --discard-unchanged-files imports anyway";
        let (destroyed, all) = (&self.loss.destroyed, self.describe(copy));
        match &self.uncompared {
            Some(error) if !self.is_complete() => {
                bail!(
                    "{all}, and may be intact now: the volume's present metadata cannot be read ({error:#}). {ADVICE}"
                )
            }
            _ if destroyed.is_empty() => Ok(()),
            _ => bail!(
                "the import would destroy {} that nobody changed and that can be read now ({}): their data has been repacked, \
                 and no hold protects this export. In all, {} cannot be restored. {ADVICE}",
                counted(destroyed),
                examples(copy, destroyed),
                counted(&self.loss.files)
            ),
        }
    }

    pub(super) fn add_to(&self, json: &mut Value) {
        json["unrestorable_files"] = self.loss.files.len().into();
        json["unrestorable_unchanged_files"] = self.loss.destroyed.len().into();
        json["silent_disks"] = self.silent_disks_count.into();
    }
}

fn counted(files: &[InodeId]) -> String {
    format!("{} file{}", files.len(), if files.len() == 1 { "" } else { "s" })
}

fn examples(copy: &Metadata, files: &[InodeId]) -> String {
    let paths = copy.paths(&files[..files.len().min(EXAMPLES_MAX)]);
    let paths = paths.iter().map(|path| String::from_utf8_lossy(path).escape_debug().to_string());
    paths.chain((files.len() > EXAMPLES_MAX).then(|| "...".to_owned())).collect::<Vec<_>>().join(", ")
}
