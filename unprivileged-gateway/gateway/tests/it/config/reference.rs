//! Compares the schema, tables and examples in `docs/` with the types. `BULKHEAD_REGENERATE=1` rewrites them.
//!
//! A table is generated between `<!-- keys of PATH -->` and `<!-- end -->`, and every key must be in some table. A
//! marker may have several paths. `A = B` joins sections of the same type. `A & B` makes a shared table of the keys
//! that these sections have in common, which their own tables then omit.

use super::{Test, load_texts};
use gateway::commands::configuration;
use serde_json::Value as Json;
use std::error::Error;
use std::path::{Path, PathBuf};

const PAGES: [&str; 4] = [
    "reference/configuration.md",
    "reference/configuration-sources.md",
    "reference/configuration-process.md",
    "reference/configuration-destinations.md",
];

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

/// Compares a committed file with the generated text, or regenerates the file.
fn assert_current(path: &Path, text: &str) -> Test {
    if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
        std::fs::write(path, text)?;
    }
    let stored = std::fs::read_to_string(path).unwrap_or_default();
    assert!(stored == text, "{} is out of date; run with BULKHEAD_REGENERATE=1", path.display());
    Ok(())
}

#[test]
fn the_committed_schema_matches_the_types() -> Test {
    let mut text = Vec::new();
    configuration::config_schema(&mut text)?;
    assert_current(&docs().join("config.schema.json"), &String::from_utf8(text)?)
}

#[test]
fn the_tables_of_the_reference_match_the_types() -> Test {
    let schema = config::schema();
    let mut pages = read_pages()?;
    let mut listed = Vec::new();
    // The shared tables are filled first, because the other tables omit their keys.
    for shared in [true, false] {
        for page in &mut pages {
            *page = fill_tables(&schema, page, shared, &mut listed)?;
        }
    }
    let mut missing = Vec::new();
    leaves(&schema, &schema, "", &mut missing);
    missing.retain(|path| !listed.contains(path));
    assert!(missing.is_empty(), "no table of docs/reference/configuration*.md lists {missing:?}");
    PAGES.iter().zip(&pages).try_for_each(|(name, text)| assert_current(&docs().join(name), text))
}

fn read_pages() -> std::io::Result<Vec<String>> {
    PAGES.iter().map(|name| std::fs::read_to_string(docs().join(name))).collect()
}

/// Regenerates either the shared tables of a page or its other tables, and adds the paths of their keys to `listed`.
fn fill_tables(schema: &Json, page: &str, shared: bool, listed: &mut Vec<String>) -> Result<String, Box<dyn Error>> {
    let mut text = String::new();
    let mut rest = page;
    while let Some((before, after)) = rest.split_once("<!-- keys of ") {
        let (marker, after) = after.split_once(" -->\n").ok_or("a `keys of` marker is not closed")?;
        let (old, after) = after.split_once("<!-- end -->").ok_or("a table has no end marker")?;
        let body = if marker.contains('&') == shared { table(schema, marker, listed)? } else { old.to_owned() };
        text.push_str(&format!("{before}<!-- keys of {marker} -->\n{body}<!-- end -->"));
        rest = after;
    }
    Ok(text + rest)
}

fn resolve<'a>(schema: &'a Json, node: &'a Json) -> &'a Json {
    let name = node.get("$ref").and_then(Json::as_str).and_then(|reference| reference.strip_prefix("#/$defs/"));
    name.and_then(|name| schema.get("$defs")?.get(name)).unwrap_or(node)
}

/// Returns the schema at a path. `NAME` stands for any entry of a map or any item of a list.
fn at<'a>(schema: &'a Json, path: &str) -> Option<&'a Json> {
    path.split('.').filter(|key| !key.is_empty()).try_fold(schema, |node, key| {
        let node = map_part(schema, resolve(schema, node));
        if key == "NAME" {
            node.get("additionalProperties").filter(|inner| inner.is_object()).or(node.get("items"))
        } else {
            node.get("properties")?.get(key)
        }
    })
}

/// Returns the map alternative of a value that may be a word or a map, and any other node unchanged.
fn map_part<'a>(schema: &'a Json, node: &'a Json) -> &'a Json {
    let options = node.get("anyOf").and_then(Json::as_array);
    let map = options.and_then(|options| {
        options.iter().map(|option| resolve(schema, option)).find(|option| option["type"] == "object")
    });
    map.unwrap_or(node)
}

fn leaves(schema: &Json, node: &Json, path: &str, out: &mut Vec<String>) {
    let node = map_part(schema, resolve(schema, node));
    // The keys of `storage.retain` are the signals, which its own description lists.
    if let Some(properties) = node.get("properties").and_then(Json::as_object).filter(|_| path != "storage.retain") {
        for (key, child) in properties {
            leaves(schema, child, &if path.is_empty() { key.clone() } else { format!("{path}.{key}") }, out);
        }
    } else if node
        .get("additionalProperties")
        .is_some_and(|inner| map_part(schema, resolve(schema, inner)).get("properties").is_some())
    {
        leaves(schema, &node["additionalProperties"], &format!("{path}.NAME"), out);
    } else if path == "process" {
        // This is the only section that is a list.
        leaves(schema, &node["items"], "process.NAME", out);
    } else {
        out.push(path.to_owned());
    }
}

/// Returns the table of the keys that are the same in all sections of a marker, and that no other table lists yet.
fn table(schema: &Json, marker: &str, listed: &mut Vec<String>) -> Result<String, Box<dyn Error>> {
    let sections: Vec<&str> = marker.split(['=', '&']).map(str::trim).collect();
    let all = sections.iter().map(|section| rows(schema, section)).collect::<Result<Vec<_>, _>>()?;
    let mut text = "| key | value | default | description |\n|---|---|---|---|\n".to_owned();
    for (key, row) in &all[0] {
        let is_shared = all.iter().all(|rows| rows.iter().any(|(_, other)| other == row));
        if is_shared && !listed.contains(&format!("{}.{key}", sections[0])) {
            text.push_str(row);
            listed.extend(sections.iter().map(|section| format!("{section}.{key}")));
        }
    }
    Ok(text)
}

/// Returns each key directly below a path, with its table row.
fn rows(schema: &Json, section: &str) -> Result<Vec<(String, String)>, Box<dyn Error>> {
    let node = at(schema, section).ok_or_else(|| format!("the schema has no section {section}"))?;
    let node = map_part(schema, resolve(schema, node));
    let required = node.get("required").and_then(Json::as_array).cloned().unwrap_or_default();
    let properties =
        node.get("properties").and_then(Json::as_object).ok_or_else(|| format!("{section} has no keys"))?;
    let mut rows = Vec::new();
    for (key, child) in properties {
        let target = resolve(schema, child);
        let default = match child.get("default") {
            _ if required.contains(&Json::from(key.as_str())) => "required".to_owned(),
            Some(Json::String(value)) => format!("`{value}`"),
            Some(value) => format!("`{value}`"),
            None if child["description"].as_str().is_some_and(|text| text.contains("Defaults to")) => String::new(),
            // A boolean that is not serialised when it is false has no default in the schema.
            None if target["type"] == "boolean" => "`false`".to_owned(),
            None => String::new(),
        };
        let text = child.get("description").or(target.get("description")).and_then(Json::as_str).unwrap_or_default();
        let description = text.replace('\n', " ").replace('|', "\\|");
        let value = value_type(schema, target, false);
        rows.push((key.clone(), format!("| `{key}` | {value} | {default} | {description} |\n")));
    }
    Ok(rows)
}

/// Describes the type of a value in the terms of "Value types" in `docs/reference/configuration.md`.
fn value_type(schema: &Json, node: &Json, plural: bool) -> String {
    let inner = |node: &Json, plural: bool| value_type(schema, resolve(schema, node), plural);
    if node["format"] == "conditions" {
        return "[conditions](conditions.md)".to_owned();
    }
    if let Some(options) = node.get("anyOf").and_then(Json::as_array) {
        return options.iter().map(|option| inner(option, plural)).collect::<Vec<_>>().join(" or ");
    }
    if let Some(words) = node.get("enum").and_then(Json::as_array) {
        return words.iter().filter_map(Json::as_str).map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ");
    }
    if let Some(types) = node["type"].as_array() {
        return types.iter().filter_map(Json::as_str).collect::<Vec<_>>().join(" or ");
    }
    let s = if plural { "s" } else { "" };
    match (node["type"].as_str(), node.get("format").and_then(Json::as_str)) {
        (Some("string"), Some("address")) => "address".to_owned(),
        (Some("string"), Some("address-or-off")) => "address or `off`".to_owned(),
        (Some("string"), Some("path" | "path-or-empty")) => format!("path{s}"),
        (Some("string"), Some("url")) => format!("URL{s}"),
        (Some("string"), Some(name @ ("size" | "duration" | "secret"))) => format!("{name}{s}"),
        (Some(name @ ("string" | "integer" | "number" | "boolean")), _) => format!("{name}{s}"),
        (Some("array"), _) => format!("list{s} of {}", inner(&node["items"], true)),
        (Some("object"), _) if node.get("properties").is_some() => format!("section{s}"),
        (Some("object"), _) => format!("map{s} of {}", inner(&node["additionalProperties"], true)),
        _ => String::new(),
    }
}

/// Returns every YAML code block of the reference.
pub(super) fn examples() -> Result<Vec<String>, Box<dyn Error>> {
    let text = read_pages()?.concat();
    let blocks = text.split("```yaml\n").skip(1).filter_map(|block| block.split_once("```"));
    Ok(blocks.map(|(block, _)| block.to_owned()).collect())
}

#[test]
fn every_example_of_the_reference_passes_check() -> Test {
    let examples = examples()?;
    assert!(examples.len() >= 8, "found only {} examples", examples.len());
    for example in examples {
        let loaded = load_texts(&[&example], Vec::new()).map_err(|error| format!("{error}\nin:\n{example}"))?;
        assert!(loaded.findings.is_empty(), "{}\nin:\n{example}", loaded.findings);
    }
    Ok(())
}
