//! Tracks the files that the probe has open by their numbers, and turns their bytes into chunks.
//!
//! A *chunk* is the bytes of a file in one frame. A *plain* file is one that no container runtime has written.
//!
//! A path is only shown and used for labels; the gateway never opens it.

use super::containers::{ContainerLabels, ContainerRules};
use super::decode::Decoder;
use bytes::Bytes;
use encoding_rs::Encoding;
use ipc::{Closed, Opened, Root};
use logs::file::{LogFileInfo, PodLogPath};
use model::envelope::{FileRef, FrameKind, IntakeMetadata};
use model::file_roots::{DOCKER, PODS};
use model::signal::Signal;
use pods::PodIndex;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use store::enrich::lines::{FileMetadata, LogFileMetadata};
use store::intake::IncomingFrame;
use telemetry::source::Source;
use wal::{FileKey, FrameOrigin, Stream};

/// The maximum number of open files, which equals the number of positions that the probe keeps.
const FILES_MAX: usize = 65_536;
/// The maximum total size of the paths and container labels of all open files.
const PATHS_BYTES_MAX: usize = 16 << 20;
/// The value of Linux's `PATH_MAX`.
const PATH_BYTES_MAX: usize = 4_096;

/// The configured log sources by name, including `pods` and `docker/`, each with its optional encoding.
pub(super) type Sources = BTreeMap<String, Option<&'static Encoding>>;

/// The result of the callback of [`LogFile::decode_lines`].
pub(super) struct Taken {
    /// The number of bytes of the file that were consumed.
    pub(super) consumed: usize,
    pub(super) wants_more: bool,
}

/// Returns the log file of a container as the rules of `logs.pods` will see it.
pub(super) fn pod_file_info(log: &PodLogPath, pods: &PodIndex) -> LogFileInfo {
    let PodLogPath { namespace, pod, uid, container, restart } = log;
    let FileMetadata { enrichment, labels } = LogFileMetadata::new(pods.clone(), Duration::ZERO).known(log);
    let path = format!("{namespace}_{pod}_{uid}/{container}/{restart}.log");
    LogFileInfo::new(&FileRef { root: PODS.to_owned(), path, labels, ..FileRef::default() }, &enrichment)
}

/// A file that the probe has announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogFile {
    /// The file's number on the socket.
    pub(super) number: u32,
    /// Identifies the sequence of lines. The successive files of a container have the same key.
    pub(super) join_key: Arc<str>,
    /// `pods`, `docker/`, or the name of the file source.
    pub(super) root: String,
    /// The path, with invalid UTF-8 escaped as `\xNN`.
    pub(super) path: String,
    pub(super) key: FileKey,
    /// The pod and container, if a container runtime wrote the file.
    pub(super) pod: Option<PodLogPath>,
    /// The labels, if the file belongs to a container on a plain host.
    pub(super) container: Option<ContainerLabels>,
    /// The offset at which the probe begins on purpose, or after a line that had no line end.
    pub(super) flushed_at: Option<u64>,
    /// Containers' logs have no decoder, because a runtime may split a long line within a character.
    decoder: Option<Decoder>,
}

impl LogFile {
    pub(super) fn stream(&self) -> Stream {
        Stream::File(self.key)
    }

    /// Whether a successor continues the file's lines after a rotation.
    pub(super) fn has_successors(&self) -> bool {
        self.pod.is_some() || self.container.is_some()
    }

    /// Returns the source under which its records are counted.
    pub(super) fn source(&self) -> Source {
        if self.container.is_some() { Source::Docker } else { Source::Probe }
    }

    /// Returns the number of bytes that count towards [`PATHS_BYTES_MAX`].
    fn names_bytes(&self) -> usize {
        self.path.len() + self.root.len() + self.container.as_ref().map_or(0, ContainerLabels::size)
    }

    /// `end` is the reason for closing the file, which only its end marker has.
    fn file_ref(&self, offset: u64, end: Option<String>) -> FileRef {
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
    pub(super) fn bytes_frame(
        &self,
        context: &ChunkContext,
        metadata: &FileMetadata,
        offset: u64,
        bytes: Bytes,
    ) -> (IncomingFrame, bool) {
        let len = bytes.len() as u64;
        let (text, is_misread) = self.decoder.map_or((bytes.clone(), false), |decoder| decoder.decode(offset, &bytes));
        let lines = if text.is_empty() { 0 } else { memchr::memchr_iter(b'\n', &text).count().max(1) };
        (self.frame(context, metadata, offset, len, u32::try_from(lines).unwrap_or(u32::MAX), text), is_misread)
    }

    /// Builds the frame that covers `len` bytes of the file from `offset` on.
    pub(super) fn frame(
        &self,
        context: &ChunkContext,
        metadata: &FileMetadata,
        offset: u64,
        len: u64,
        items: u32,
        body: Bytes,
    ) -> IncomingFrame {
        // The length in the file is stored only if decoding or rules have given the body another length.
        let file_ref = FileRef { len: (body.len() as u64 != len).then_some(len), ..self.file_ref(offset, None) };
        let origin = Some(FrameOrigin::LogBytes { file: self.key, offset, len });
        IncomingFrame { source: self.source(), ..chunk_frame(context, metadata, file_ref, items, body, origin) }
    }

    /// Returns the file as readers of its frames will see it.
    pub(super) fn info(&self, context: &ChunkContext, metadata: &FileMetadata) -> LogFileInfo {
        LogFileInfo::new(
            &FileRef { labels: metadata.labels.clone(), ..self.file_ref(0, None) },
            &enrichment(context, metadata),
        )
    }

    /// Passes decoded text to `take` with its length in the file: all of it, or line by line if decoding changes it.
    /// Returns the number of consumed bytes, and whether they seem to have another encoding.
    pub(super) fn decode_lines(
        &self,
        offset: u64,
        bytes: &Bytes,
        mut take: impl FnMut(&[u8], usize) -> Taken,
    ) -> (usize, bool) {
        let Some(decoder) = self.decoder else { return (take(bytes, bytes.len()).consumed, false) };
        let (text, is_misread) = decoder.decode(offset, bytes);
        // The decoder returns the same buffer if it has nothing to convert.
        let is_unchanged = std::ptr::eq(&text[..], &bytes[..]);
        if is_unchanged {
            return (take(bytes, bytes.len()).consumed, is_misread);
        }

        let mut at = 0;
        let mut wants_more = true;
        while at < bytes.len() && wants_more {
            let offset = offset + at as u64;
            let line = bytes.slice(at..at + decoder.first_line_len(offset, &bytes[at..]));
            let (text, _) = decoder.decode(offset, &line);
            let taken = take(&text, line.len());
            at += taken.consumed;
            wants_more = taken.wants_more;
        }
        (at, is_misread)
    }

    /// Returns where to split an oversized chunk, which is after the last whole line of its first half.
    pub(super) fn split_point(&self, offset: u64, bytes: &[u8]) -> usize {
        // An even length keeps the code units of UTF-16 whole.
        let half = (bytes.len() / 2) & !1;
        self.whole_lines(offset, &bytes[..half]).unwrap_or(half)
    }

    /// Returns the length of some bytes up to their last line end.
    pub(super) fn whole_lines(&self, offset: u64, bytes: &[u8]) -> Option<usize> {
        match self.decoder {
            Some(decoder) => decoder.whole_lines(offset, bytes),
            None => ipc::whole_lines(None, offset, bytes),
        }
    }

    /// Builds the chunk that marks the end of the file. It holds no bytes and no record.
    pub(super) fn end_marker(&self, context: &ChunkContext, metadata: &FileMetadata, closed: &Closed) -> IncomingFrame {
        chunk_frame(context, metadata, self.file_ref(closed.end, Some(closed.reason.clone())), 0, Bytes::new(), None)
    }
}

/// The metadata that is stored with a chunk.
#[derive(Clone, Debug)]
pub(super) struct ChunkContext {
    /// The host name that the probe has reported.
    pub(super) host: String,
    /// The time at which the frame was received, in Unix nanoseconds.
    pub(super) received_at: u64,
    pub(super) flags_times_of_receipt: bool,
}

/// The peer in the intake metadata.
pub(super) const PEER: &str = "probe";

fn enrichment(context: &ChunkContext, metadata: &FileMetadata) -> Vec<(String, String)> {
    [("host.name".to_owned(), context.host.clone())].into_iter().chain(metadata.enrichment.iter().cloned()).collect()
}

fn chunk_frame(
    context: &ChunkContext,
    metadata: &FileMetadata,
    file: FileRef,
    items: u32,
    bytes: Bytes,
    origin: Option<FrameOrigin>,
) -> IncomingFrame {
    IncomingFrame {
        signal: Signal::Logs,
        kind: FrameKind::LogChunk,
        items,
        intake_meta: IntakeMetadata {
            received_at: context.received_at,
            peer: PEER.into(),
            enrichment: enrichment(context, metadata),
            file: Some(FileRef { labels: metadata.labels.clone(), ..file }),
            ..IntakeMetadata::default()
        },
        body: vec![bytes],
        source: Source::Probe,
        origin,
    }
}

/// The open files of a connection, by their number.
pub(super) struct AnnouncedFiles {
    open: HashMap<u32, Arc<LogFile>>,
    path_bytes: usize,
    sources: Sources,
    containers: ContainerRules,
}

impl AnnouncedFiles {
    pub(super) fn new(sources: Sources, containers: ContainerRules) -> AnnouncedFiles {
        AnnouncedFiles { open: HashMap::new(), path_bytes: 0, sources, containers }
    }

    /// Registers an announced file. Announcing a number again may only change its path. Returns a message if the probe
    /// violates the protocol.
    pub(super) fn open(&mut self, opened: &Opened) -> Result<Arc<LogFile>, String> {
        if opened.path.len() > PATH_BYTES_MAX {
            return Err(format!("file {} has a path of {} bytes, which is too long", opened.file, opened.path.len()));
        }
        let file = Arc::new(self.describe(opened));

        match self.open.get(&opened.file) {
            Some(existing) if existing.key != file.key => {
                return Err(format!("file number {} was reused for a second file", opened.file));
            }
            Some(existing) => self.path_bytes -= existing.names_bytes(),
            None if self.open.len() >= FILES_MAX => return Err(format!("more than {FILES_MAX} files are open")),
            None => {}
        }
        self.path_bytes += file.names_bytes();
        if self.path_bytes > PATHS_BYTES_MAX {
            return Err("the paths and labels of open files exceed 16 MiB in total".into());
        }
        self.open.insert(opened.file, file.clone());
        Ok(file)
    }

    /// Derives the source, the labels and the decoder of a file from its announcement.
    fn describe(&self, opened: &Opened) -> LogFile {
        let container = opened.container.as_ref().map(|container| self.containers.of(container));
        let root = match &opened.root {
            _ if container.is_some() => DOCKER.to_owned(),
            Root::Pods => PODS.to_owned(),
            Root::Files { name } => name.clone(),
        };
        let key = FileKey { id: opened.id, generation: opened.generation };
        let path = escape_path(&opened.path);
        let pod = if root == PODS { PodLogPath::parse(&path) } else { None };
        let is_plain = root != PODS && container.is_none();
        let decoder = if is_plain {
            let configured_encoding = self.sources.get(&root).copied().flatten();
            Some(Decoder::new(opened.text, configured_encoding))
        } else {
            None
        };

        // The join key is derived from a `FileRef`, into which the two strings are moved for that time.
        let file_ref = FileRef { root, path, id: key.id, ..FileRef::default() };
        let join_key = LogFileInfo::new(&file_ref, &[]).key(&file_ref).into();
        let FileRef { root, path, .. } = file_ref;
        LogFile {
            number: opened.file,
            flushed_at: opened.text.flushed_at,
            join_key,
            root,
            path,
            key,
            pod,
            container,
            decoder,
        }
    }

    pub(super) fn get(&self, number: u32) -> Result<Arc<LogFile>, String> {
        self.open.get(&number).cloned().ok_or_else(|| format!("file number {number} was not announced"))
    }

    pub(super) fn close(&mut self, number: u32) -> Result<Arc<LogFile>, String> {
        let file = self.open.remove(&number).ok_or_else(|| format!("file number {number} was not announced"))?;
        self.path_bytes -= file.names_bytes();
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
            container: None,
            text: Default::default(),
        }
    }

    fn no_files() -> AnnouncedFiles {
        AnnouncedFiles::new(Sources::new(), ContainerRules::new(&Default::default()).unwrap())
    }

    #[test]
    fn invalid_utf8_in_a_path_is_escaped() {
        assert_eq!(escape_path(b"ns_pod_uid/app/0.log"), "ns_pod_uid/app/0.log");
        assert_eq!(escape_path(b"a\xff\xfeb"), "a\\xff\\xfeb");
    }

    #[test]
    fn a_number_means_one_file_until_it_is_closed() {
        let mut files = no_files();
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
    #[ignore = "slow"]
    fn the_total_size_of_paths_is_bounded() {
        let mut files = no_files();
        let error = (0..10_000).find_map(|n| files.open(&opened(n, 1, &[0xff; 4096])).err());
        assert!(error.is_some_and(|t| t.contains("16 MiB")));
    }
}
