//! One redb transaction that is never committed. It moves from memory to a file without a name when it grows.

use bytes::Bytes;
use parking_lot::Mutex;
use redb::{Database, Error, ReadableTable as _, StorageBackend, Table, TableDefinition, WriteTransaction};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use tempfile::SpooledTempFile;

/// A smaller store needs no file.
const SPOOL_BYTES: usize = if cfg!(test) { 2 << 20 } else { 12 << 20 };
const CACHE_BYTES: usize = if cfg!(test) { 1 << 20 } else { 8 << 20 };

type Slice = &'static [u8];

const TABLE: TableDefinition<'static, Slice, Slice> = TableDefinition::new("records");

#[derive(Default)]
pub(super) struct Store {
    /// Opened for the first record. The transaction must be dropped first.
    open: Option<(WriteTransaction, Database)>,
    last_prefix: u64,
}

impl Store {
    pub(super) fn new_prefix(&mut self) -> u64 {
        self.last_prefix += 1;
        self.last_prefix
    }

    fn table(&self) -> Result<Option<Table<'_, Slice, Slice>>, Error> {
        Ok(self.open.as_ref().map(|(transaction, _)| transaction.open_table(TABLE)).transpose()?)
    }

    pub(super) fn insert(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        if self.open.is_none() {
            let spool = Spool(Mutex::new(SpooledTempFile::new(SPOOL_BYTES)));
            let database = Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(spool)?;
            self.open = Some((database.begin_write()?, database));
        }
        self.table()?.expect("it is open").insert(key, value)?;
        Ok(())
    }

    pub(super) fn remove(&self, key: &[u8]) -> Result<(), Error> {
        if let Some(mut table) = self.table()? {
            table.remove(key)?;
        }
        Ok(())
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let Some(table) = self.table()? else { return Ok(None) };
        Ok(table.get(key)?.map(|value| Bytes::copy_from_slice(value.value())))
    }

    pub(super) fn range(&self, from: &[u8], end: &[u8], count: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let Some(table) = self.table()? else { return Ok(Vec::new()) };
        let mut records = Vec::new();
        for record in table.range::<&[u8]>(from..end)?.take(count) {
            let (key, value) = record?;
            records.push((Bytes::copy_from_slice(key.value()), Bytes::copy_from_slice(value.value())));
        }
        Ok(records)
    }
}

#[derive(Debug)]
struct Spool(Mutex<SpooledTempFile>);

impl StorageBackend for Spool {
    fn len(&self) -> io::Result<u64> {
        self.0.lock().seek(SeekFrom::End(0))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut file = self.0.lock();
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(out)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.lock().set_len(length)
    }

    /// Nothing outlives the process.
    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut file = self.0.lock();
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(data)
    }
}
