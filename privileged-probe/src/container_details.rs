//! Reads the name, image and labels of a container from the files of Docker or Podman. [`serve`] runs in a sandboxed
//! process that has only the file and one pipe open ([`crate::parser_sandbox`]).
//!
//! Docker's file also holds the container's environment and command line. Only [`ContainerDetails`] leave the process,
//! and an error is never reported as text, because a parser's message may quote the file.
//!
//! Limitation: Podman keeps a container's labels only in its database, so they are not available.

use ipc::ContainerDetails;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

/// The maximum size of a reply. The largest labels are omitted until the rest fits.
pub(crate) const REPLY_BYTES_MAX: usize = 16 << 10;
/// Podman's file has about 500 bytes for each container.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// A longer name or image is truncated, and a label with a longer name or value is omitted.
const TEXT_BYTES_MAX: usize = 1_024;

/// Docker's `config.v2.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerContainer {
    name: String,
    config: DockerConfig,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerConfig {
    image: Option<String>,
    labels: Option<BTreeMap<String, String>>,
}

/// An item of Podman's `containers.json`.
#[derive(Deserialize)]
struct PodmanContainer {
    id: String,
    names: Option<Vec<String>>,
    /// [`PodmanMetadata`] in JSON.
    metadata: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct PodmanMetadata {
    image_name: String,
}

/// Writes the details of the container `id` as JSON, or nothing if the file does not describe it.
pub fn serve(file: &File, id: &str, out: &mut impl Write) -> io::Result<()> {
    let len = file.metadata()?.len().min(FILE_BYTES_MAX);
    let mut text = vec![0; len as usize];
    file.read_exact_at(&mut text, 0)?;
    match of_docker(&text).or_else(|| of_podman(&text, id)) {
        Some(details) => out.write_all(&serde_json::to_vec(&within_limits(details))?),
        None => Ok(()),
    }
}

fn of_docker(text: &[u8]) -> Option<ContainerDetails> {
    let DockerContainer { name, config } = serde_json::from_slice(text).ok()?;
    let image = config.image.unwrap_or_default();
    let labels = config.labels.unwrap_or_default();
    Some(ContainerDetails { name: name.trim_start_matches('/').to_owned(), image, labels })
}

fn of_podman(text: &[u8], id: &str) -> Option<ContainerDetails> {
    let all: Vec<PodmanContainer> = serde_json::from_slice(text).ok()?;
    let container = all.into_iter().find(|container| container.id == id)?;
    let metadata: PodmanMetadata = serde_json::from_str(&container.metadata.unwrap_or_default()).unwrap_or_default();
    // A rename changes `names`, but not the name in the metadata.
    let name = container.names.into_iter().flatten().next().unwrap_or_default();
    Some(ContainerDetails { name, image: metadata.image_name, labels: BTreeMap::new() })
}

fn within_limits(mut details: ContainerDetails) -> ContainerDetails {
    fn size(value: &impl serde::Serialize) -> usize {
        serde_json::to_vec(value).map_or(usize::MAX, |json| json.len())
    }
    for text in [&mut details.name, &mut details.image] {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    }
    let mut labels = Vec::from_iter(std::mem::take(&mut details.labels));
    labels.retain(|(name, value)| name.len().max(value.len()) <= TEXT_BYTES_MAX);
    labels.sort_by_key(|(name, value)| name.len() + value.len());
    let mut total = size(&details);
    let fits = |label: &(String, String)| {
        total = total.saturating_add(size(label));
        total <= REPLY_BYTES_MAX
    };
    details.labels = labels.into_iter().take_while(fits).collect();
    details
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn reply(content: &str, id: &str) -> String {
        let mut file = tempfile::tempfile().expect("create the file");
        let mut out = Vec::new();
        file.write_all(content.as_bytes()).expect("write the file");
        serve(&file, id, &mut out).expect("read the file");
        String::from_utf8(out).expect("the reply is text")
    }

    #[test]
    fn only_name_image_and_labels_are_returned() {
        let config = json!({ "Env": ["PASSWORD=hunter2"], "Image": "shop:1", "Labels": { "a": "b" } });
        let docker = json!({ "Name": "/web-1", "Args": ["hunter2"], "Image": "sha256:f6", "Config": config });
        assert_eq!(reply(&docker.to_string(), "1"), r#"{"name":"web-1","image":"shop:1","labels":{"a":"b"}}"#);
        let metadata = json!({ "image-name": "localhost/shop:1", "name": "old" }).to_string();
        let podman = json!([{ "id": "1" }, { "id": "2", "names": ["new"], "metadata": metadata }]).to_string();
        assert_eq!(reply(&podman, "2"), r#"{"name":"new","image":"localhost/shop:1","labels":{}}"#);
        for invalid in [&podman, "", "{}", r#"{"Name":"/a","Config":{"Labels":"hunter2"}}"#] {
            assert_eq!(reply(invalid, "3"), "");
        }
    }

    #[test]
    fn the_smallest_labels_are_kept_if_not_all_fit() {
        let large = (0..100).map(|n| (format!("a{n}"), "\u{1}".repeat(1_000)));
        let labels: BTreeMap<_, _> = large.chain([("z".into(), "small".into())]).collect();
        let reply = reply(&json!({ "Name": "/a", "Config": { "Labels": labels } }).to_string(), "1");
        assert!(reply.len() <= REPLY_BYTES_MAX && reply.ends_with(r#""z":"small"}}"#), "{}", reply.len());
    }
}
