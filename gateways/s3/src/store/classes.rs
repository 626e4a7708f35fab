//! Storage classes. An object's class is that of its file, and S3 writes its name in capitals.

use holdfast_client::tree::File;
use holdfast_common::InodeId;
use holdfast_proto::classes::{Preference, STANDARD};
use holdfast_proto::storage::Storage;
use s3s::s3_error;

use super::{Bucket, Entry, Path};
use crate::error::Result;

impl Entry {
    pub(crate) fn preference(&self) -> Preference {
        Preference::of(self.attr.flags)
    }
}

impl Path {
    /// The settings of a new object: those of its directory, unless a class was requested.
    pub(crate) fn preference(&self, class: Option<u32>) -> Preference {
        let inherited =
            self.ancestors().iter().rfind(|it| it.is_directory()).map(Entry::preference).unwrap_or_default();
        Preference { class: class.unwrap_or(inherited.class), ..inherited }
    }
}

impl Bucket {
    /// The class that clients are told. An object that has moved to a store by its age has that store's class.
    pub(crate) fn shown_class(&self, entry: &Entry) -> String {
        let aged = entry.store_layout.and_then(|layout| {
            let storage = self.fs.storage();
            let own = storage.class(storage.class_after(entry.preference().class, 0));
            let mut path = std::iter::successors(own, |it| storage.class(it.transition?.class));
            path.find(|it| it.layout == layout).map(|it| it.name.to_uppercase())
        });
        aged.unwrap_or_else(|| self.class_of(entry))
    }

    /// The class that was chosen for it.
    pub(crate) fn class_of(&self, entry: &Entry) -> String {
        match entry.preference().class {
            0 => STANDARD.to_uppercase(),
            class => self.fs.storage().class(class).map_or(STANDARD, |it| &it.name).to_uppercase(),
        }
    }

    /// Asks the table before it gives up, because the class may be new.
    async fn find_class(&self, find: impl Fn(&Storage) -> Option<u32>) -> Result<Option<u32>> {
        match find(&self.fs.storage()) {
            None => Ok(find(&Box::pin(self.fs.refresh_storage()).await?)),
            found => Ok(found),
        }
    }

    pub(crate) async fn class_named(&self, name: &str) -> Result<u32> {
        self.find_class(|storage| storage.class_named(name)).await?.ok_or_else(|| {
            let known: Vec<_> = self.fs.storage().live_classes().map(|(_, it)| it.name.to_uppercase()).collect();
            let (name, known) = (name.escape_debug(), known.join(", "));
            s3_error!(InvalidStorageClass, "The bucket has no storage class '{}', only {}.", name, known).into()
        })
    }

    /// Sends nothing if the inode has these settings already. A class that was removed counts as the standard one.
    pub(super) async fn set_preference(&self, inode: InodeId, current: Preference, wanted: Preference) -> Result<()> {
        if current != wanted {
            let class = self.find_class(|storage| storage.class(wanted.class).map(|_| wanted.class)).await?;
            Box::pin(self.fs.set_storage(&[inode], class.or(Some(0)), Some(wanted.compression))).await?;
        }
        Ok(())
    }

    /// As [`Self::stage`]. The settings apply from the first write, so that nothing has to be rewritten.
    pub(crate) async fn stage_as(&self, path: &Path, wanted: Preference) -> Result<File> {
        let file = self.stage(path).await?;
        let inherited = Preference::of(self.fs.open_file(file.handle())?.1.flags.bits());
        self.set_preference(file.inode(), inherited, wanted).await.map(|()| file)
    }
}
