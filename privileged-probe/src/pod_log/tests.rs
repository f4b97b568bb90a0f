//! Tests of single log files.

use super::compressed::{Compressed, Decompressor};
use super::found::FoundFile;
use super::identity::FileLocation;
use super::shares::{Access, GuardedFile};
use super::tailed::TailedFile;
use crate::gzip::Request;
use crate::parser_sandbox::Sandbox;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

struct NoSandbox;

impl Sandbox for NoSandbox {
    fn gunzip(&self, _: &File, _: &Request) -> io::Result<File> {
        Err(ErrorKind::Unsupported.into())
    }

    fn describe_container(&self, _: &File, _: &str) -> io::Result<File> {
        Err(ErrorKind::Unsupported.into())
    }
}

#[test]
fn a_failed_read_of_a_gzip_trailer_is_retried() {
    let file = tempfile::tempfile().unwrap();
    file.set_len(4).unwrap();
    let meta = file.metadata().unwrap();
    let location = FileLocation::of(&meta);
    let path = b"0.log.gz".to_vec();
    let found = FoundFile { place: 0, path, target: None, rotations: 0, location, len: 4, modified: 0 };
    let mut tailed = TailedFile::new(&found, GuardedFile::new(file.try_clone().unwrap(), Access::default()), &meta, 0);
    tailed.compressed = Some(Compressed::new(Decompressor::new(Arc::new(NoSandbox))));

    // The file is not polled, because that would clear the cached size.
    file.set_len(0).unwrap();
    assert_eq!(tailed.stated_size(), None);
    file.write_all_at(&7_u32.to_le_bytes(), 0).unwrap();
    assert_eq!(tailed.stated_size(), Some(7));
}
