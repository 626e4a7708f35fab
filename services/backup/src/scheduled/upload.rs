//! Cuts an archive into parts, each with the checkpoint from which the rest can be written again.

use super::layout::PART_BYTES;
use crate::archive::Position;
use crate::files::{Checkpoints, Output, Prefix};
use holdfast_proto::backup::Checkpoint;
use std::collections::VecDeque;
use std::io::{self, Write};
use tokio::sync::mpsc;

pub(super) struct Part {
    pub(super) bytes: Vec<u8>,
    /// The last one at or before its end.
    pub(super) checkpoint: Option<Checkpoint>,
    pub(super) is_last: bool,
}

struct Cutter {
    part_bytes: usize,
    /// Of the next byte that is written, and of the end of the parts that an earlier attempt has stored.
    offset: u64,
    stored_end: u64,
    buffer: Vec<u8>,
    arriving: std::sync::mpsc::Receiver<Checkpoint>,
    checkpoints: VecDeque<Checkpoint>,
    parts: mpsc::Sender<Part>,
}

/// An output for the archive from a checkpoint on, and its parts after the first `stored_count`.
pub(super) fn cut(resumed: Option<Checkpoint>, stored_count: u64) -> (Output, mpsc::Receiver<Part>) {
    cut_into(PART_BYTES, resumed, stored_count)
}

fn cut_into(part_bytes: usize, resumed: Option<Checkpoint>, stored_count: u64) -> (Output, mpsc::Receiver<Part>) {
    let ((sender, arriving), (parts, receiver)) = (std::sync::mpsc::channel(), mpsc::channel(1));
    let (offset, kept) = resumed.as_ref().map(|it| (it.offset, Prefix::before(it))).unwrap_or_default();
    let (stored_end, checkpoints) = (stored_count * part_bytes as u64, resumed.iter().cloned().collect());
    let sink = Box::new(Cutter { part_bytes, offset, stored_end, buffer: Vec::new(), arriving, checkpoints, parts });
    let checkpoints = Some(Box::new(Checkpoints { resumed, sender }));
    (Output { sink, position: Position::at(offset), kept, checkpoints }, receiver)
}

impl Cutter {
    fn send(&mut self, is_last: bool) -> io::Result<()> {
        self.checkpoints.extend(self.arriving.try_iter());
        let passed_count = self.checkpoints.iter().take_while(|it| it.offset <= self.offset).count();
        self.checkpoints.drain(..passed_count.saturating_sub(1));
        let checkpoint = self.checkpoints.front().filter(|_| passed_count > 0).cloned();
        let part = Part { bytes: std::mem::take(&mut self.buffer), checkpoint, is_last };
        self.parts.blocking_send(part).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Cutter {
    /// A full part waits for a further byte, so that the last one is never empty.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_bytes && !bytes.is_empty() {
            self.send(false)?;
        }
        let count = match usize::try_from(self.stored_end.saturating_sub(self.offset)).unwrap_or(usize::MAX) {
            0 => self.buffer.write(&bytes[..bytes.len().min(self.part_bytes - self.buffer.len())])?,
            stored_bytes => bytes.len().min(stored_bytes),
        };
        self.offset += count as u64;
        Ok(count)
    }

    /// Only the end of the archive flushes.
    fn flush(&mut self) -> io::Result<()> {
        self.send(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::tests::{encode, sample, write};
    use crate::archive::{Record, Writer};

    /// Without the records before the checkpoint.
    fn parts_of(records: &[Record], resumed: Option<Checkpoint>, stored_count: u64) -> Vec<Part> {
        let (Output { sink, position, mut kept, checkpoints }, mut parts) = cut_into(1024, resumed, stored_count);
        let Checkpoints { resumed, sender } = *checkpoints.unwrap();
        let collector = std::thread::spawn(move || Vec::from_iter(std::iter::from_fn(|| parts.blocking_recv())));
        let mut writer = Writer::resume(sink, position, false).with_checkpoint(resumed);
        for record in records.chunks(1).skip(usize::try_from(kept.records_count).unwrap()) {
            write(&mut writer, record);
            if kept.records_count > 0 {
                sender.send(kept.added_to(writer.checkpoint())).unwrap();
            }
            kept.add(&record[0]);
        }
        drop(writer);
        collector.join().unwrap()
    }

    #[test]
    fn an_archive_that_is_continued_after_any_part_has_the_same_bytes() {
        let (records, bytes) =
            (sample(), |parts: &[Part]| Vec::from_iter(parts.iter().flat_map(|it| it.bytes.clone())));
        let whole = parts_of(&records, None, 0);
        assert_eq!(bytes(&whole), encode(&records));
        let resumable =
            Vec::from_iter(whole.iter().enumerate().filter(|(_, it)| it.checkpoint.is_some() && !it.is_last));
        assert!(resumable.len() > 5);
        for (index, part) in resumable {
            let rest = parts_of(&records, part.checkpoint.clone(), index as u64 + 1);
            assert_eq!(bytes(&rest), bytes(&whole[index + 1..]));
            assert!(rest.last().unwrap().is_last);
        }
    }
}
