//! A file that is written in advance and then overwritten in a circle, so that a sync changes no metadata.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::{iter, process, thread};

const FILE_BYTES: usize = 64 << 20;
const PAGE_BYTES: usize = 4096;

pub struct Journal {
    file: File,
    offset: usize,
    block: Vec<u8>,
}

/// Messages to store, and the notice to give once they are durable.
pub struct Block {
    pub messages: Vec<u8>,
    pub notice: Vec<u8>,
}

impl Journal {
    pub fn create(path: &str) -> io::Result<Journal> {
        let mut file = File::create_new(path)?;
        // Larger writes can get larger units in the page cache, which make each small overwrite slower.
        (0..FILE_BYTES / PAGE_BYTES).try_for_each(|_| file.write_all(&[0; PAGE_BYTES]))?;
        file.sync_all()?;
        Ok(Journal { file, offset: 0, block: Vec::new() })
    }

    pub fn append(&mut self, message: &[u8]) {
        self.block.extend_from_slice(message);
    }

    /// Makes the appended messages durable, as one block that starts on a page of its own.
    pub fn sync(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }
        if self.offset + self.block.len() > FILE_BYTES {
            self.offset = 0;
        }
        self.file.write_all_at(&self.block, self.offset as u64)?;
        self.offset += self.block.len().next_multiple_of(PAGE_BYTES);
        self.block.clear();
        self.file.sync_data()
    }

    /// Moves the journal to a thread. Returns where to send blocks, and the socket on which their notices arrive.
    pub fn sync_in_background(self) -> io::Result<(Sender<Block>, UnixStream)> {
        let ((sender, blocks), (notices, socket)) = (channel(), UnixStream::pair()?);
        thread::spawn(move || {
            if let Err(error) = self.sync_all_waiting(&blocks, socket) {
                eprintln!("cannot write the journal: {error}");
                process::exit(1);
            }
        });
        Ok((sender, notices))
    }

    fn sync_all_waiting(mut self, blocks: &Receiver<Block>, mut socket: UnixStream) -> io::Result<()> {
        for first in blocks {
            let mut notices = Vec::new();
            for block in iter::once(first).chain(blocks.try_iter()) {
                self.append(&block.messages);
                notices.extend(block.notice);
            }
            self.sync()?;
            socket.write_all(&notices)?;
        }
        Ok(())
    }
}
