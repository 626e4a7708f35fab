//! Gives the loads that clients report their hosts and directories (decision 42).

use crate::Table;
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::S3_GATEWAY;
use holdfast_proto::activity::Load;
use holdfast_proto::loads::{parent_of, shortened};
use holdfast_proto::meta::{Kind, SessionKind};

fn host_of(description: &str) -> &str {
    match description.strip_prefix(S3_GATEWAY) {
        Some(rest) => rest.rsplit(' ').next().unwrap_or_default(),
        None => description.split(':').next().unwrap_or_default(),
    }
}

impl Table {
    /// Fills in what a client has left to the leader.
    pub fn describe_load(&self, load: &mut Load) {
        for spot in &mut load.spots {
            let inode = InodeId(std::mem::take(&mut spot.inode));
            spot.directory = spot.directory.take().or_else(|| self.directory_at(inode));
        }
        let Some(session) = self.sessions.get(&SessionId(load.session)) else { return };
        let source = load.source.get_or_insert_default();
        if source.host.is_empty() {
            source.host = host_of(&session.description).chars().take(64).collect();
        }
        if let Ok(kind) = SessionKind::try_from(session.kind)
            && kind != SessionKind::Mount
            && source.program.is_empty()
        {
            source.program = kind.as_str_name().rsplit('_').next().unwrap_or_default().to_lowercase();
        }
    }

    /// The path of a directory, or of the directory of another inode.
    fn directory_at(&self, inode: InodeId) -> Option<Bytes> {
        // The path of a very deep inode is only its end.
        let own = self.view().recorded_path(inode).filter(|it| !it.starts_with(b"/"))?;
        let path = match self.snapshots.snapshot_of(inode) {
            Some(snapshot) => [self.view().path_of_snapshot(snapshot)?, own].join(&b'/').into(),
            None => own,
        };
        let is_directory = self.view().get_attr(inode).ok()?.kind() == Kind::Directory && !path.ends_with(b"/");
        Some(Bytes::copy_from_slice(shortened(if is_directory { &path } else { parent_of(&path) })))
    }
}
