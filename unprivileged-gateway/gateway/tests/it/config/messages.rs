//! Checks that every configuration key that a message names is in the schema.
//!
//! A message is a string literal with a space, outside of tests. A key is a dotted word that begins with a section.

use super::Test;
use serde_json::Value as Json;
use std::path::{Path, PathBuf};

/// Settings and attributes of other programs that begin like one of our sections.
const FOREIGN: [&str; 3] = ["storage.tsdb.", "http.response.", "profiles.grafana.com"];

fn sources(dir: &Path, out: &mut Vec<PathBuf>) -> Test {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.file_stem().is_some_and(|name| name.to_string_lossy().ends_with("tests")) {
            continue;
        }
        if path.is_dir() {
            sources(&path, out)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            out.push(path);
        }
    }
    Ok(())
}

fn messages(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: Vec<&str> = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n").replace("'\"'", "").replace("\\\\", "").replace("\\\"", "");
    code.split('"').skip(1).step_by(2).filter(|literal| literal.contains(' ')).map(str::to_owned).collect()
}

/// Returns whether `node` has this path. A placeholder of `format!` matches any rest of the path.
fn has_key(schema: &Json, node: &Json, path: &[&str]) -> bool {
    let Some((key, rest)) = path.split_first().filter(|(key, _)| !key.contains('{')) else { return true };
    if let Some(pointer) = node["$ref"].as_str().and_then(|reference| reference.strip_prefix('#')) {
        return schema.pointer(pointer).is_some_and(|target| has_key(schema, target, path));
    }
    let mut options = ["anyOf", "oneOf"].into_iter().filter_map(|list| node[list].as_array()).flatten();
    let mut children = [&node["properties"][key], &node["additionalProperties"], &node["items"]].into_iter();
    options.any(|option| has_key(schema, option, path))
        || children.any(|child| child.is_object() && has_key(schema, child, rest))
}

#[test]
fn every_key_that_a_message_names_is_in_the_schema() -> Test {
    let schema = config::schema();
    let mut files = Vec::new();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for line in std::fs::read_to_string(root.join("Cargo.toml"))?.lines() {
        let member = line.trim_matches([' ', '"', ',']);
        let dir = root.join(member).join("src");
        if member.starts_with("unprivileged-gateway/") && !member.ends_with("/fixtures") && dir.is_dir() {
            sources(&dir, &mut files)?;
        }
    }

    let mut named = 0;
    let mut unknown = Vec::new();
    for file in files {
        for message in messages(&std::fs::read_to_string(&file)?) {
            for word in message.split(|c: char| !c.is_alphanumeric() && !"_.{}/-".contains(c)) {
                let path: Vec<&str> = word.trim_end_matches('.').split('.').collect();
                let is_foreign = FOREIGN.iter().any(|prefix| word.starts_with(prefix));
                if path.len() > 1 && schema["properties"].get(path[0]).is_some() && !is_foreign {
                    named += 1;
                    if !has_key(&schema, &schema, &path) {
                        unknown.push(format!("{}: {word}", file.display()));
                    }
                }
            }
        }
    }
    assert!(named > 100, "only {named} keys were found in messages");
    assert!(unknown.is_empty(), "messages name keys that do not exist: {unknown:#?}");
    Ok(())
}
