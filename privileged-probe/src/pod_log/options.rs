//! The settings of the log reader.
//!
//! A set is a named group of files that share their settings: the logs of all pods, those of Docker and Podman, or the
//! files of one NAME in `--files NAME=GLOB`.

use super::glob::Exclusion;
use crate::container_mounts::ContainerRoot;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The default root, to which container runtimes write their logs.
pub const PODS_ROOT: &str = "/var/log/pods";
/// The name of the set that the logs of all pods belong to.
pub const PODS: &str = "pods";
/// The default of `--containers`.
pub const DOCKER_ROOT: &str = "/var/lib/docker/containers";
/// The name of the set that the logs of Docker's and Podman's containers belong to.
pub const DOCKER: &str = "docker";

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The values of `--log-root`. If there are none, [`PODS_ROOT`] is used.
    pub roots: Vec<PathBuf>,
    /// Whether `roots` and `link_roots` are read only while the gateway wants pods.
    pub pods_on_request: bool,
    /// The values of `--files NAME=GLOB`.
    pub files: Vec<(String, String)>,
    /// The settings of the sets in `files`, of [`PODS`] and of [`DOCKER`], by name.
    pub sets: BTreeMap<String, SetOptions>,
    /// The values of `--link-root`.
    pub link_roots: Vec<PathBuf>,
    /// The values of `--containers`.
    pub containers: Vec<ContainerRoot>,
    /// The directory that stores the positions.
    pub state: PathBuf,
}

/// What to skip of one set of files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetOptions {
    pub exclude: Vec<Exclusion>,
    pub start_at: StartAt,
    /// The content of a new file is skipped if it was last modified longer ago than this.
    pub max_age: Option<Duration>,
}

/// Where to start in the files that exist when a set is first seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StartAt {
    #[default]
    Beginning,
    End,
}
