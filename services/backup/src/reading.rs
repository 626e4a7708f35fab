//! Reads and checks archives on a thread of their own, ahead of their consumer.

use crate::archive::{Item, Reader, Record, Start};
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::progress::Progress;
use crate::selection::Selection;
use bytes::Bytes;
use std::io::Read;
use tokio::sync::mpsc;

const ITEMS_AHEAD_MAX: usize = 32;

/// A sequence of archives.
pub struct Archives {
    items: mpsc::Receiver<Result<Option<Item>>>,
    /// `None` at the end of the input.
    next: Option<Item>,
}

impl Archives {
    /// Reads the first record. With a selection, the input appears as one full archive of that.
    pub async fn open(input: Box<dyn Read + Send>, selection: Option<Selection>, progress: &Progress) -> Result<Self> {
        let mut archives = Self { items: read_ahead(input, selection, progress.clone()), next: None };
        archives.advance().await?;
        Ok(archives)
    }

    /// The archive that begins here; `None` after the last one.
    pub fn upcoming(&self) -> Option<Box<Start>> {
        if let Some(Item::Record(Record::Start(start))) = &self.next { Some(start.clone()) } else { None }
    }

    /// Checks the current archive to its end.
    pub async fn verify(&mut self) -> Result<()> {
        while !matches!(self.record().await?, Record::End(_)) {
            self.advance().await?;
        }
        self.advance().await
    }

    /// Checks all archives, and returns their files.
    pub async fn into_catalog(mut self) -> Result<Catalog> {
        let mut catalog = Catalog::new();
        while self.next.is_some() {
            catalog.add(self.record().await?)?;
            self.advance().await?;
        }
        Ok(catalog)
    }

    /// The next record, which stays the next one until [`Self::advance`]. Data before it is skipped.
    pub(crate) async fn record(&mut self) -> Result<Record> {
        while self.data().await?.is_some() {}
        if let Some(Item::Record(record)) = &self.next { Ok(record.clone()) } else { Err(Error::Stopped) }
    }

    /// The next piece of the current file. `None` means that all of its data is verified.
    pub(crate) async fn data(&mut self) -> Result<Option<(u64, Bytes)>> {
        let Some(Item::Data(offset, bytes)) = self.next.take_if(|it| matches!(it, Item::Data(..))) else {
            return Ok(None);
        };
        self.advance().await?;
        Ok(Some((offset, bytes)))
    }

    pub(crate) async fn advance(&mut self) -> Result<()> {
        self.next = self.items.recv().await.ok_or(Error::Stopped)??;
        Ok(())
    }
}

fn read_ahead(
    input: Box<dyn Read + Send>,
    mut selection: Option<Selection>,
    progress: Progress,
) -> mpsc::Receiver<Result<Option<Item>>> {
    let (sender, receiver) = mpsc::channel(ITEMS_AHEAD_MAX);
    tokio::task::spawn_blocking(move || {
        let mut reader = Reader::new(input);
        loop {
            let item = match &mut selection {
                Some(selection) => selection.next_item(|| reader.next_item()),
                None => reader.next_item(),
            };
            match &item {
                Ok(Some(Item::Record(record))) => progress.count_record(record),
                Ok(Some(Item::Data(_, bytes))) => {
                    progress.count_data(bytes.len() as u64);
                    progress.pace(bytes.len());
                }
                Ok(None) | Err(_) => {}
            }
            let is_last = !matches!(item, Ok(Some(_)));
            if sender.blocking_send(item).is_err() || is_last {
                return;
            }
        }
    });
    receiver
}
