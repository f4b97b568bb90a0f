//! Binds each node ID to the certificate name with which it first connected.
//!
//! The list is a text file in the storage directory with one line per node. A line is synced before the node's first
//! record is accepted. Removing the line with an editor releases the node. Limitation: the file grows by a line for
//! every node that ever connected, up to [`NODES_MAX`].

use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wal::{Disk, Durability, NodeId, RealDisk};

/// The name of the file in `storage.path`.
pub(super) const FILE: &str = "edges";
/// The maximum number of nodes in the file, so that one certificate cannot fill the disk.
const NODES_MAX: usize = 65_536;
/// The maximum length of a name. DNS allows 253 bytes.
const NAME_BYTES_MAX: usize = 512;
/// A line has the 32 digits of a node ID, a space, a name and a newline.
const LINE_BYTES_MAX: usize = NAME_BYTES_MAX + 34;

/// Why a node is not admitted under this certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum OwnershipError {
    #[error(
        "node {node} is bound to the certificate name {owner}, but the certificate is for {name}; to rename the \
         edge, revoke {owner} or remove the node's line from {file}; otherwise give it its own storage.path"
    )]
    Owned { node: NodeId, owner: String, name: String, file: String },
    #[error("{file} already lists {NODES_MAX} nodes; remove those that no longer exist")]
    Crowded { file: String },
    #[error("cannot read or write {file}: {source}")]
    Disk { file: String, source: io::Error },
}

/// The certificate name of each node. It is cheap to clone.
#[derive(Clone)]
pub(super) struct NodeOwners {
    storage: PathBuf,
    writing: Arc<Mutex<()>>,
}

impl NodeOwners {
    pub(super) fn new(storage: &Path) -> NodeOwners {
        NodeOwners { storage: storage.into(), writing: Arc::default() }
    }

    /// Checks that `node` belongs to one of the certificate's names. A new node is recorded under the first name, and
    /// so is one whose owner has been revoked. Returns the name that owns it. It blocks on disk I/O.
    pub(super) fn admit(
        &self,
        node: NodeId,
        names: &[String],
        is_revoked: &dyn Fn(&str) -> bool,
    ) -> Result<String, OwnershipError> {
        let _one_writer = self.writing.lock();
        let file = || self.storage.join(FILE).display().to_string();
        let disk = |source| OwnershipError::Disk { file: file(), source };
        let contents = self.read().map_err(disk)?;

        let id = node.to_string();
        let lines = || contents.lines().filter_map(|line| line.split_once(' '));
        if let Some(owner) = lines().rfind(|(of, _)| *of == id).map(|(_, owner)| owner.trim().to_owned()) {
            if names.contains(&owner) {
                return Ok(owner);
            }
            if !is_revoked(&owner) {
                return Err(OwnershipError::Owned { node, owner, name: names.join(", "), file: file() });
            }
        }

        if lines().count() >= NODES_MAX {
            return Err(OwnershipError::Crowded { file: file() });
        }
        let name = names.first().map_or("", String::as_str);
        // An editor may have omitted the last newline.
        let begin = if contents.is_empty() || contents.ends_with('\n') { "" } else { "\n" };
        self.write(&format!("{contents}{begin}{id} {name}\n")).map_err(disk)?;
        Ok(name.to_owned())
    }

    fn read(&self) -> io::Result<String> {
        let mut bytes = Vec::new();
        match File::open(self.storage.join(FILE)) {
            Ok(file) => file.take((NODES_MAX * LINE_BYTES_MAX) as u64).read_to_end(&mut bytes)?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => 0,
            Err(e) => return Err(e),
        };
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Replaces the whole file, because an append that is cut short would bind its node to a part of the name.
    fn write(&self, contents: &str) -> io::Result<()> {
        let disk: &dyn Disk = &RealDisk::open(&self.storage)?;
        disk.replace_file(FILE, contents.as_bytes(), Durability::Synced)
    }
}

/// Returns the DNS and URI names of a certificate that is already verified.
pub(super) fn names_of(der: &rustls::pki_types::CertificateDer<'_>) -> Vec<String> {
    let is_valid =
        |name: &String| name.len() <= NAME_BYTES_MAX && !name.chars().any(|c| c.is_control() || c.is_whitespace());
    net::certificate::names(der).into_iter().filter(is_valid).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(of: &[&str]) -> Vec<String> {
        of.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_node_never_appears_under_a_second_name_until_its_line_is_removed() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let one = NodeId([1; 16]);
        let two = NodeId([2; 16]);
        let owners = NodeOwners::new(directory.path());
        assert!(owners.admit(one, &names(&["a.example", "b.example"]), &|_| false).is_ok());
        assert!(
            owners.admit(one, &names(&["z.example", "a.example"]), &|_| false).is_ok(),
            "the order of names does not matter"
        );
        assert!(owners.admit(two, &names(&["a.example"]), &|_| false).is_ok(), "a name may own several nodes");
        let denied = owners
            .admit(one, &names(&["b.example"]), &|_| false)
            .expect_err("the node belongs to a.example")
            .to_string();
        assert!(denied.contains("a.example") && denied.contains("b.example") && denied.contains(FILE), "{denied}");
        // The binding survives a restart, and ends when an operator removes the line.
        let owners = NodeOwners::new(directory.path());
        assert!(owners.admit(one, &names(&["b.example"]), &|_| false).is_err());
        std::fs::write(directory.path().join(FILE), format!("{two} a.example\n{one}"))?;
        assert!(owners.admit(one, &names(&["b.example"]), &|_| false).is_ok(), "a truncated line is ignored");
        assert!(owners.admit(one, &names(&["a.example"]), &|_| false).is_err());
        assert!(owners.admit(two, &names(&["a.example"]), &|_| false).is_ok());

        let admit = |name, revoked: &str| owners.admit(two, &names(&[name]), &|owner| owner == revoked).ok();
        assert_eq!(admit("new", "a.example"), Some("new".to_owned()), "the disk of a revoked edge can join again");
        assert_eq!((admit("other", "a.example"), admit("new", "")), (None, Some("new".to_owned())));
        Ok(())
    }

    #[test]
    fn a_failed_write_leaves_the_list_as_it_was() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let owners = NodeOwners::new(directory.path());
        assert!(owners.admit(NodeId([1; 16]), &names(&["a.example"]), &|_| false).is_ok());
        let before = owners.read()?;

        std::os::unix::fs::symlink("/dev/full", directory.path().join("edges.new"))?;
        assert!(owners.admit(NodeId([2; 16]), &names(&["b.example"]), &|_| false).is_err());
        assert_eq!(owners.read()?, before);
        Ok(())
    }

    #[test]
    fn a_certificates_names_are_those_of_dns_and_uri() {
        let key = rcgen::KeyPair::generate().expect("the key is generated");
        let mut params = rcgen::CertificateParams::new(names(&["edge-1.example"])).expect("the name is valid");
        params
            .subject_alt_names
            .push(rcgen::SanType::URI("spiffe://example/edge/1".try_into().expect("the URI is ASCII")));
        let certificate = params.self_signed(&key).expect("the certificate is signed");
        assert_eq!(names_of(certificate.der()), ["edge-1.example", "spiffe://example/edge/1"]);
    }
}
