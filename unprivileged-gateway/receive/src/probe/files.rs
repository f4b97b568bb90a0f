//! Tracks the files that the probe has open by their numbers, and turns their bytes into chunks.
//!
//! A path is only shown and used for labels; the gateway never opens it.

use super::decode::Decoder;
use bytes::Bytes;
use encoding_rs::Encoding;
use ipc::{Closed, Opened, Root};
use model::chunk::{PODS, PodLogPath};
use model::envelope::{FileRef, FrameKind, IntakeMetadata};
use model::signal::Signal;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;
use std::sync::Arc;
use store::enrich::lines::FileMetadata;
use store::intake::IncomingFrame;
use telemetry::source::Source;
use wal::{FileKey, Origin, Stream};

/// The maximum number of open files, which equals the number of positions that the probe keeps.
const FILES_MAX: usize = 65_536;
/// The maximum total size of the paths of all open files.
const PATHS_BYTES_MAX: usize = 16 << 20;
/// The value of Linux's `PATH_MAX`.
const PATH_BYTES_MAX: usize = 4_096;

/// The configured log sources by name, including `pods`, each with its optional encoding.
pub(super) type Sources = BTreeMap<String, Option<&'static Encoding>>;

/// A file that the probe has announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogFile {
    /// `pods`, or the name of the file source.
    pub(super) root: String,
    /// The path, with invalid UTF-8 escaped as `\xNN`.
    pub(super) path: String,
    pub(super) key: FileKey,
    /// The pod and container, if a container runtime wrote the file.
    pub(super) pod: Option<PodLogPath>,
    /// Pod logs have no decoder, because a runtime may split a long line within a character.
    decoder: Option<Decoder>,
}

impl LogFile {
    pub(super) fn stream(&self) -> Stream {
        Stream::File(self.key)
    }

    fn place(&self, offset: u64, end: Option<String>) -> FileRef {
        FileRef {
            root: self.root.clone(),
            path: self.path.clone(),
            id: self.key.id,
            generation: self.key.generation,
            offset,
            end,
            ..FileRef::default()
        }
    }

    /// Builds the frame for a chunk of the file. Also returns whether its bytes seem to have another encoding.
    pub(super) fn chunk(
        &self,
        context: &ChunkContext,
        names: &FileMetadata,
        offset: u64,
        bytes: Bytes,
    ) -> (IncomingFrame, bool) {
        let len = bytes.len() as u64;
        let (text, is_misread) = self.decoder.map_or((bytes.clone(), false), |decoder| decoder.decode(offset, &bytes));
        let lines = memchr::memchr_iter(b'\n', &text).count().max(usize::from(!text.is_empty()));
        let origin = Origin::LogBytes { file: self.key, offset, len };
        let place = FileRef { len: (text.len() != bytes.len()).then_some(len), ..self.place(offset, None) };
        (chunk_frame(context, names, place, u32::try_from(lines).unwrap_or(u32::MAX), text, Some(origin)), is_misread)
    }

    /// Returns where to split an oversized chunk, which is after the last whole line of its first half.
    pub(super) fn cut(&self, offset: u64, bytes: &[u8]) -> usize {
        let half = (bytes.len() / 2) & !1;
        ipc::whole_lines(self.decoder.and_then(|decoder| decoder.utf16()), offset, &bytes[..half]).unwrap_or(half)
    }

    /// Builds the chunk that marks the end of the file. It holds no bytes and no record.
    pub(super) fn last(&self, context: &ChunkContext, names: &FileMetadata, closed: &Closed) -> IncomingFrame {
        chunk_frame(context, names, self.place(closed.end, Some(closed.reason.clone())), 0, Bytes::new(), None)
    }
}

/// The metadata that is stored with a chunk.
#[derive(Clone, Debug)]
pub(super) struct ChunkContext {
    /// The host name that the probe has reported.
    pub(super) host: String,
    /// The time at which the frame was received, in Unix nanoseconds.
    pub(super) received_at: u64,
}

/// The peer in the intake metadata.
pub(super) const PEER: &str = "probe";

fn chunk_frame(
    context: &ChunkContext,
    names: &FileMetadata,
    file: FileRef,
    items: u32,
    bytes: Bytes,
    origin: Option<Origin>,
) -> IncomingFrame {
    let host = ("host.name".to_owned(), context.host.clone());
    IncomingFrame {
        signal: Signal::Logs,
        kind: FrameKind::LogChunk,
        items,
        intake_meta: IntakeMetadata {
            received_at: context.received_at,
            peer: PEER.into(),
            enrichment: [host].into_iter().chain(names.enrichment.iter().cloned()).collect(),
            file: Some(FileRef { labels: names.labels.clone(), ..file }),
            ..IntakeMetadata::default()
        },
        body: vec![bytes],
        source: Source::Probe,
        origin,
    }
}

/// The open files of a connection, by their number.
#[derive(Default)]
pub(super) struct AnnouncedFiles {
    open: HashMap<u32, Arc<LogFile>>,
    path_bytes: usize,
    sources: Sources,
}

impl AnnouncedFiles {
    pub(super) fn new(sources: Sources) -> AnnouncedFiles {
        AnnouncedFiles { sources, ..AnnouncedFiles::default() }
    }

    /// Registers an announced file. Announcing a number again may only change its path. Returns a message if the probe
    /// violates the protocol.
    pub(super) fn open(&mut self, opened: &Opened) -> Result<Arc<LogFile>, String> {
        if opened.path.len() > PATH_BYTES_MAX {
            return Err(format!("file {} has a path of {} bytes, which is too long", opened.file, opened.path.len()));
        }
        let root = match &opened.root {
            Root::Pods => PODS.to_owned(),
            Root::Files { name } => name.clone(),
        };
        let key = FileKey { id: opened.id, generation: opened.generation };
        let path = escape_path(&opened.path);
        let pod = if root == PODS { PodLogPath::parse(&path) } else { None };
        let decoder = (root != PODS).then(|| Decoder::new(opened.text, self.sources.get(&root).copied().flatten()));
        let file = Arc::new(LogFile { root, path, key, pod, decoder });
        match self.open.get(&opened.file) {
            Some(existing) if existing.key != key => {
                return Err(format!("file number {} was reused for a second file", opened.file));
            }
            Some(existing) => self.path_bytes -= existing.path.len() + existing.root.len(),
            None if self.open.len() >= FILES_MAX => return Err(format!("more than {FILES_MAX} files are open")),
            None => {}
        }
        self.path_bytes += file.path.len() + file.root.len();
        if self.path_bytes > PATHS_BYTES_MAX {
            return Err("the paths of open files exceed 16 MiB in total".into());
        }
        self.open.insert(opened.file, file.clone());
        Ok(file)
    }

    pub(super) fn get(&self, number: u32) -> Result<Arc<LogFile>, String> {
        self.open.get(&number).cloned().ok_or_else(|| format!("file number {number} was not announced"))
    }

    pub(super) fn close(&mut self, number: u32) -> Result<Arc<LogFile>, String> {
        let file = self.open.remove(&number).ok_or_else(|| format!("file number {number} was not announced"))?;
        self.path_bytes -= file.path.len() + file.root.len();
        Ok(file)
    }
}

/// Converts a path to text for display and labels.
fn escape_path(path: &[u8]) -> String {
    let mut out = String::with_capacity(path.len());
    for piece in path.utf8_chunks() {
        out.push_str(piece.valid());
        for byte in piece.invalid() {
            // Writing into a string does not fail.
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out
}

#[cfg(test)]
mod unit {
    use super::*;

    pub(crate) fn opened(file: u32, id: u8, path: &[u8]) -> Opened {
        Opened {
            file,
            root: Root::Pods,
            path: path.into(),
            id: [id; 16],
            generation: 0,
            device: 1,
            inode: 2,
            length: 0,
            position: 0,
            rotated: false,
            text: Default::default(),
        }
    }

    #[test]
    fn invalid_utf8_in_a_path_is_escaped() {
        assert_eq!(escape_path(b"ns_pod_uid/app/0.log"), "ns_pod_uid/app/0.log");
        assert_eq!(escape_path(b"a\xff\xfeb"), "a\\xff\\xfeb");
    }

    #[test]
    fn a_number_means_one_file_until_it_is_closed() {
        let mut files = AnnouncedFiles::default();
        assert!(files.get(3).is_err() && files.close(3).is_err());
        files.open(&opened(3, 1, b"a")).unwrap();
        assert_eq!(files.open(&opened(3, 1, b"a.1")).unwrap().path, "a.1", "a rotated file has a new name");
        assert!(files.open(&opened(3, 2, b"b")).is_err());
        files.close(3).unwrap();
        assert_eq!(files.path_bytes, 0);
        files.open(&opened(3, 2, b"b")).unwrap();
        assert!(files.open(&opened(4, 3, &[b'x'; 5000])).is_err());
    }

    #[test]
    fn the_total_size_of_paths_is_bounded() {
        let mut files = AnnouncedFiles::default();
        let error = (0..10_000).find_map(|n| files.open(&opened(n, 1, &[0xff; 4096])).err());
        assert!(error.is_some_and(|t| t.contains("16 MiB")));
    }
}
