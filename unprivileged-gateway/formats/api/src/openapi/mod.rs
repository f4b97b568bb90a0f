//! Generates `docs/openapi.json` from the types and [`routes`]. `BULKHEAD_REGENERATE=1` rewrites the file.
//!
//! A test in `admin` compares the file with the router.

mod routes;

use crate::parameters::{Caller, Declaration, Field, Kind, Parameters};
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

const DESCRIPTION: &str = "The API that the gateway serves on `http.listen`. Times whose names end in `_ms` are Unix \
    milliseconds, and times whose names end in `_ns` are decimal strings, except in the probe's status. A later \
    version may add fields and enumeration values.";

/// The schema of a string that names a signal.
#[derive(JsonSchema)]
#[schemars(description = "", extend("enum" = ["logs", "traces", "metrics", "profiles"]))]
#[expect(dead_code, reason = "only the schema is used")]
pub(crate) struct SignalName(String);

/// A decoded payload.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "the server decodes a payload while it writes it, so only the schema is used")]
pub(crate) struct Payload {
    #[schemars(extend("enum" = ["text", "otlp", "loki", "series", "records", "frame", "base64"]))]
    encoding: String,
    /// A string (`text`), OTLP/JSON (`otlp`), streams with their entries (`loki`), labels and samples (`series`), an
    /// envelope as in `gateway wal export` (`frame`), or a payload that is invalid or larger than 1 MiB (`base64`).
    value: Value,
}

struct Document {
    schemas: SchemaGenerator,
    paths: Value,
}

/// One method of one path.
struct Operation<'a> {
    schemas: &'a mut SchemaGenerator,
    json: &'a mut Value,
}

impl Document {
    /// Adds a route such as `GET /metrics`.
    fn route<'a>(&'a mut self, route: &'a str, summary: &str) -> Operation<'a> {
        let (method, path) = route.split_once(' ').expect("a route has a method and a path");
        let method = method.to_lowercase();
        let words = path.split(|c: char| !c.is_alphanumeric()).filter(|word| !["", "api", "v1"].contains(word));
        let id = words.fold(method.clone(), |id, word| format!("{id}_{word}"));
        let json = &mut self.paths[path][method];
        *json = json!({ "operationId": id, "summary": summary });
        if path.starts_with("/api/") {
            json["responses"]["default"] = json!({ "$ref": "#/components/responses/Error" });
        }
        Operation { schemas: &mut self.schemas, json }
    }
}

impl Operation<'_> {
    /// Marks a route that needs no credentials.
    fn open(self) -> Self {
        self.json["security"] = json!([]);
        self
    }

    fn parameters<T: Parameters>(mut self) -> Self {
        for Field { declaration, value } in T::default().fields(Caller::ReadingClient) {
            self = self.parameter("query", declaration, value.kind());
        }
        self
    }

    fn in_path(self, name: &'static str, kind: Kind, description: &'static str) -> Self {
        self.parameter("path", Declaration { name, description, is_required: true, ..Declaration::default() }, kind)
    }

    fn destination_in_path(self) -> Self {
        let operation = self.in_path("kind", Kind::Text, "The destination's kind, such as `loki`.");
        operation.in_path("name", Kind::Text, "The destination's name.")
    }

    fn parameter(self, place: &str, declaration: Declaration, kind: Kind) -> Self {
        let schema = match kind {
            Kind::Text => json!({ "type": "string" }),
            Kind::Integer => json!({ "type": "integer" }),
            Kind::Number => json!({ "type": "number" }),
            Kind::Boolean => json!({ "type": "boolean" }),
            Kind::OneOf(words) => json!({ "type": "string", "enum": words }),
        };

        let mut all = self.json["parameters"].as_array().cloned().unwrap_or_default();
        if all.iter().all(|known| known["name"] != declaration.name) {
            all.push(json!({
                "name": declaration.name,
                "in": place,
                "required": declaration.is_required,
                "description": declaration.description,
                "schema": schema,
            }));
        }
        self.json["parameters"] = all.into();
        self
    }

    fn body<T: JsonSchema>(self) -> Self {
        // Unlike in a response, a field that has a default is optional.
        let mut schema = T::json_schema(&mut SchemaGenerator::default());
        RecursiveTransform(simplify).transform(&mut schema);
        let content = json!({ "application/json": { "schema": schema } });
        self.json["requestBody"] = json!({ "required": true, "content": content });
        self
    }

    /// Adds a response without a body, or describes the one that [`Operation::content`] adds.
    fn status(self, status: u16, description: &str) -> Self {
        self.json["responses"][status.to_string()]["description"] = description.into();
        self
    }

    fn content<T: JsonSchema>(self, status: u16, media_type: &str) -> Self {
        let schema = self.schemas.subschema_for::<T>();
        self.json["responses"][status.to_string()]["content"][media_type] = json!({ "schema": schema });
        self
    }

    fn json<T: JsonSchema>(self) -> Self {
        self.status(200, "OK").content::<T>(200, "application/json")
    }

    fn text(self, status: u16, description: &str) -> Self {
        self.status(status, description).content::<String>(status, "text/plain")
    }

    fn errors(self, errors: &[(u16, &str)]) -> Self {
        errors.iter().fold(self, |operation, (status, description)| {
            operation.status(*status, description).content::<crate::ErrorResponse>(*status, "application/json")
        })
    }
}

/// Removes what describes Rust instead of the API: defaults, the sizes of numbers, and the line breaks of comments.
fn simplify(schema: &mut Schema) {
    for keyword in ["default", "format", "minimum", "maximum", "readOnly"] {
        schema.remove(keyword);
    }
    if let Some(Value::String(text)) = schema.remove("description").filter(|text| text != "") {
        schema.insert("description".to_owned(), text.replace('\n', " ").into());
    }
}

fn document() -> Value {
    let settings = SchemaSettings::draft2020_12().for_serialize().with_transform(RecursiveTransform(simplify));
    let settings = settings.with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut document = Document { schemas: settings.into_generator(), paths: Value::Null };
    routes::add_all(&mut document);
    let error = json!({
        "description": "Any request can fail with 400 for an unknown or invalid parameter, 401 for missing \
            credentials, 403 for a Host or Origin that is not allowed, 500 for an internal error, or 503 if the \
            gateway is busy.",
        "content": { "application/json": { "schema": document.schemas.subschema_for::<crate::ErrorResponse>() } },
    });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Bulkhead gateway", "version": "1", "description": DESCRIPTION },
        "servers": [{ "url": "http://127.0.0.1:12345" }],
        "security": [{ "bearer": [] }, { "basic": [] }, { "mtls": [] }],
        "paths": document.paths,
        "components": {
            "schemas": document.schemas.take_definitions(true),
            "responses": { "Error": error },
            "securitySchemes": {
                "bearer": { "type": "http", "scheme": "bearer" },
                "basic": { "type": "http", "scheme": "basic" },
                "mtls": { "type": "mutualTLS" },
            },
        },
    })
}

#[test]
fn the_openapi_document_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/openapi.json");
    let generated = format!("{:#}\n", document());
    if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
        std::fs::write(path, &generated).unwrap();
    }
    let stored = std::fs::read_to_string(path).unwrap();
    assert!(stored == generated, "docs/openapi.json is not current; run with BULKHEAD_REGENERATE=1");
}
