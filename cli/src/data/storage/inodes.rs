//! The inodes at and below a place.

use anyhow::Result;
use holdfast_client::{Error, NodeKind};
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_volume::{Pages, Rest, walk};

use crate::common::place::Place;

/// Visits them in pages. A directory is visited before it is listed, so an inode that is created meanwhile is listed or inherits.
pub(super) async fn visit(place: &Place, each: impl AsyncFn(Vec<(InodeId, NodeKind)>) -> Result<()>) -> Result<()> {
    let top = place.existing()?;
    each(vec![(top.inode, top.kind)]).await?;
    let visit_page = async |pages: Pages| {
        let (entries, then) = match pages.read(&place.fs).await {
            Err(Error::Refused { code: Code::NotFound | Code::Stale, .. }) => return Ok(Rest::NONE),
            page => page?,
        };
        each(entries.iter().map(|it| (it.inode, it.kind)).collect()).await?;
        let directories = entries.iter().filter(|it| it.kind == NodeKind::Directory);
        anyhow::Ok(Rest { children: directories.map(|it| Pages::of(it.inode)).collect(), then })
    };
    walk(Vec::from_iter((top.kind == NodeKind::Directory).then(|| Pages::of(top.inode))), visit_page).await
}
