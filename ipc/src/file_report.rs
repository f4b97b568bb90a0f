//! The probe's report of the log files that it reads, and of those that it should read and does not.
//!
//! The report is a part of [`crate::Status`], so it shares the size limit of a control message. The probe therefore
//! lists only some paths, and names containers by a hash.

use serde::{Deserialize, Serialize};

/// The state of the log files at the last scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FileReport {
    pub sets: Vec<FileSet>,
    /// Some of the open files, those with the most unread bytes first.
    pub files: Vec<OpenFile>,
    pub skipped: Vec<SkippedPaths>,
    /// The losses of the last day.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<LostText>,
    /// It is `None` if there are too many containers to list.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub containers: Option<PodContainers>,
}

/// A named group of files: `pods`, `docker`, or one `--files NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FileSet {
    pub name: String,
    /// The number of its open files.
    pub files: u64,
    pub unread_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenFile {
    pub set: String,
    pub path: String,
    pub bytes: u64,
    pub unread_bytes: u64,
}

/// The files, directories or patterns of one set that are not read for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SkippedPaths {
    pub set: String,
    /// `missing_directory`, `no_match`, `position_not_saved`, or a `reason` of `bulkhead_probe_files_refused_total`.
    pub reason: String,
    /// What has happened, phrased to follow a path.
    pub text: String,
    pub remedy: String,
    pub count: u64,
    /// The first few of the paths.
    pub paths: Vec<String>,
    /// The size of those files whose size is known.
    pub bytes: u64,
}

impl SkippedPaths {
    /// The reason if a configured directory does not exist.
    pub const MISSING_DIRECTORY: &str = "missing_directory";
    /// The reason if a pattern matches none of the names in its directory.
    pub const NO_MATCH: &str = "no_match";
}

/// The files that the probe has stopped following for one cause, although they may have had unread text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LostText {
    pub cause: LossCause,
    pub files: u64,
    /// The paths of the latest files, newest first.
    pub paths: Vec<String>,
    /// The part of the text whose size is known.
    pub bytes: u64,
    /// When the first file was last seen, and when the last loss was noticed, in Unix seconds.
    pub from_s: u64,
    pub until_s: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum LossCause {
    Truncated,
    GivenUp,
    Unreadable,
    // A cause of a later version is read as this one.
    #[serde(other)]
    Vanished,
}

/// The directories below the pod roots, each as its [`directory_key`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodContainers {
    /// The containers that have a file which the probe follows.
    pub read: Vec<u32>,
    /// The containers, pods or roots in which something is skipped.
    pub skipped: Vec<u32>,
    /// The containers or pods that the probe's `exclude` covers.
    pub excluded: Vec<u32>,
}

/// Returns the FNV-1a hash of a path below a pod root, such as `NAMESPACE_POD_UID/CONTAINER`.
pub fn directory_key(path: &[u8]) -> u32 {
    let mut hash: u32 = 0x811c_9dc5;
    for byte in path {
        hash = (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    }
    hash
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_key_is_the_published_hash() {
        assert_eq!([&b""[..], b"foobar"].map(super::directory_key), [0x811c_9dc5, 0xbf9c_f968]);
    }
}
