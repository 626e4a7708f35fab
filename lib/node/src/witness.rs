//! A node's copy of the latest cluster state that it has seen. It shows a restored volume manager what that one has lost (decision 7).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_control::Duties;
use holdfast_proto::ROSTER_WANTED;
use holdfast_proto::duties::Duty;
use holdfast_proto::recovery::Witness;
use parking_lot::Mutex;
use tonic::Status;

use crate::superblock::{self, Kind, SuperblockError};

const FILE: Kind = Kind::file("history", *b"HFHISTRY", 64 << 20, "a node directory");
const SAVING: Duty = Duty::new("save_history", "saving the copy of the cluster state").tolerating_ms(60_000);
/// Bounds the rate of syncs while the state changes quickly.
const SAVE_PAUSE: Duration = Duration::from_millis(100);

/// Without a directory, the copy is kept only in memory.
#[derive(Debug, Default)]
pub(crate) struct WitnessFile {
    directory: Option<PathBuf>,
    contents: Mutex<Contents>,
}

#[derive(Debug, Default)]
struct Contents {
    witness: Witness,
    is_roster_wanted: bool,
    is_dirty: bool,
    is_saving: bool,
}

impl WitnessFile {
    /// Blocks.
    pub(crate) fn load(directory: &Path) -> Self {
        let witness = superblock::read(directory, FILE).unwrap_or_else(|error| {
            if !matches!(error, SuperblockError::NotFormatted { .. }) {
                tracing::error!(%error, "starting without a copy of the cluster state");
            }
            Witness::default()
        });
        Self {
            directory: Some(directory.to_owned()),
            contents: Mutex::new(Contents { witness, ..Contents::default() }),
        }
    }

    pub(crate) fn for_request(&self) -> Box<Witness> {
        let contents = self.contents.lock();
        let whole = contents.witness.clone();
        Box::new(if contents.is_roster_wanted { whole } else { Witness { roster: Default::default(), ..whole } })
    }

    pub(crate) fn note_refusal(&self, status: &Status) {
        self.contents.lock().is_roster_wanted |= status.details() == ROSTER_WANTED;
    }

    pub(crate) fn set_epoch(&self, epoch: u64) {
        self.contents.lock().witness.position.get_or_insert_default().epoch = epoch;
    }

    /// Takes the position in a response, and saves it in the background: a slow disk must not delay heartbeats.
    /// Fails if the response comes from volume managers that were replaced.
    pub(crate) fn learn(self: &Arc<Self>, told: Option<&Witness>, duties: &Duties) -> Result<(), Status> {
        let mut contents = self.contents.lock();
        let epoch = |witness: &Witness| witness.position.unwrap_or_default().epoch;
        if told.map_or(0, epoch) < epoch(&contents.witness) {
            return Err(Status::unavailable("this volume manager was replaced by a restore"));
        }
        contents.is_roster_wanted = false;
        if let Some(told) = told.filter(|told| told.position != contents.witness.position) {
            (contents.witness.position, contents.is_dirty) = (told.position, true);
            contents.witness.roster_serial = told.roster_serial;
            // A slice would keep the whole response in memory.
            contents.witness.position_seal = told.position_seal.to_vec().into();
            if !told.roster.is_empty() {
                contents.witness.roster = told.roster.to_vec().into();
                contents.witness.roster_seal = told.roster_seal.to_vec().into();
            }
        }
        if let Some(directory) = self.directory.as_ref().filter(|_| contents.is_dirty && !contents.is_saving) {
            contents.is_saving = true;
            tokio::spawn(Arc::clone(self).save(directory.clone(), duties.clone()));
        }
        Ok(())
    }

    async fn save(self: Arc<Self>, directory: PathBuf, duties: Duties) {
        while let Some(witness) = self.take_unsaved() {
            let home = directory.clone();
            let Ok(saved) = tokio::task::spawn_blocking(move || superblock::write(&home, FILE, &witness)).await else {
                return;
            };
            duties.record(SAVING, &saved, "check the free space and health of that disk, then run 'holdfast status'");
            if saved.is_err() {
                let mut contents = self.contents.lock();
                (contents.is_dirty, contents.is_saving) = (true, false);
                return;
            }
            tokio::time::sleep(SAVE_PAUSE).await;
        }
    }

    /// A node that has stopped must not write to its directory any more.
    fn take_unsaved(self: &Arc<Self>) -> Option<Witness> {
        let mut contents = self.contents.lock();
        contents.is_saving = std::mem::take(&mut contents.is_dirty) && Arc::strong_count(self) > 1;
        contents.is_saving.then(|| contents.witness.clone())
    }
}
