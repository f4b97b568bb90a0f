//! Records what has been sent of plain files since the positions were saved, without a sync.
//!
//! The gateway discards the bytes of a file at offsets that it already has. If the file is rewritten with the same
//! beginning while the probe is down, only the tail at the highest offset that was sent shows that its bytes are new.
//!
//! The file begins with the boot ID, and has one [`SentTail`] for each chunk, all in MessagePack. It is complete after
//! a crash of the probe, but not after one of the machine. An orderly stop removes it. The logs of containers need no
//! records, because only a crash of the machine can change their bytes.

use super::identity::Id;
use rmp_serde::decode::Error;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const NAME: &str = "sent-tails";

#[derive(Serialize, Deserialize)]
pub(super) struct SentTail {
    pub(super) key: Id,
    pub(super) generation: u32,
    pub(super) offset: u64,
    /// The hash of the bytes just before `offset`.
    pub(super) tail: u64,
}

#[derive(Debug)]
pub(super) struct SentTails {
    file: File,
    boot_id: String,
    /// Whether the file has the header of this boot, and every chunk since the last save.
    is_complete: bool,
    has_records: bool,
}

pub(super) fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Passes the records of the last run to `take`. Returns false if that run may have sent more.
pub(super) fn read(dir: &Path, boot_id: &str, mut take: impl FnMut(SentTail)) -> bool {
    let mut file = match File::open(dir.join(NAME)) {
        Ok(file) => BufReader::new(file),
        Err(error) => return error.kind() == ErrorKind::NotFound,
    };
    if !rmp_serde::from_read::<_, String>(&mut file).is_ok_and(|written_in| written_in == boot_id) {
        return false;
    }
    loop {
        match rmp_serde::from_read(&mut file) {
            Ok(sent) => take(sent),
            Err(Error::InvalidMarkerRead(error) | Error::InvalidDataRead(error)) => {
                return error.kind() == ErrorKind::UnexpectedEof;
            }
            Err(_) => return true,
        }
    }
}

pub(super) fn remove(dir: &Path) -> io::Result<()> {
    fs::remove_file(dir.join(NAME))?;
    File::open(dir)?.sync_all()
}

impl SentTails {
    /// The records of the last run stay until [`SentTails::clear`].
    pub(super) fn open(dir: &Path, boot_id: &str) -> io::Result<SentTails> {
        let file = File::options().append(true).create(true).mode(0o600).open(dir.join(NAME))?;
        Ok(SentTails { file, boot_id: boot_id.to_owned(), is_complete: false, has_records: true })
    }

    /// Call it when the positions have been saved.
    pub(super) fn clear(&mut self) {
        if self.is_complete && !self.has_records {
            return;
        }
        self.has_records = false;
        self.is_complete = self.file.set_len(0).is_ok() && self.write(&self.boot_id);
    }

    /// Call it before the chunk is sent.
    pub(super) fn add(&mut self, sent: &SentTail) {
        self.has_records = true;
        self.is_complete = self.is_complete && self.write(sent);
        if !self.is_complete {
            // The next start does not trust an empty file. Truncating also works on a full disk.
            let _ = self.file.set_len(0);
        }
    }

    fn write(&self, value: &impl Serialize) -> bool {
        rmp_serde::to_vec(value).is_ok_and(|bytes| (&self.file).write_all(&bytes).is_ok())
    }
}
