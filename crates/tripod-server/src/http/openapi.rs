//! Generates the OpenAPI document from the routes.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use tripod_api::{Problem, ProblemKind};

use super::handler::MakeSchema;
use super::limits::SchemaLimits;
use super::route::Route;

/// Generates the document, in OpenAPI 3.1 with JSON Schema 2020-12.
pub(crate) fn document(routes: &[Arc<Route>]) -> Value {
    let mut generator = generator();
    let problem = generator.subschema_for::<Problem>().to_value();
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    for route in routes {
        let method = route.method.as_str().to_lowercase();
        let operation = operation(route, &problem, &mut generator);
        paths.entry(route.path).or_default().insert(method, operation);
    }
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "tripod",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Add durable tasks, and lease them to workers.",
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "paths": paths,
        "components": {
            "schemas": generator.take_definitions(true),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    });
    demote_max_items(&mut document);
    document
}

/// Replaces `maxItems` by an extension. Version 0.1.0 does not state these limits, and clients that
/// are generated from this document must not refuse lists that the server accepted from them before.
fn demote_max_items(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if let Some(most) = fields.remove("maxItems") {
                fields.insert("x-maxItems".to_owned(), most);
            }
            fields.values_mut().for_each(demote_max_items);
        }
        Value::Array(values) => values.iter_mut().for_each(demote_max_items),
        _ => {}
    }
}

pub(crate) fn limits(schema: MakeSchema) -> SchemaLimits {
    let mut generator = generator();
    let schema = schema(&mut generator).to_value();
    SchemaLimits::of(&schema, &generator.take_definitions(true).into())
}

fn generator() -> SchemaGenerator {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let bounded = RecursiveTransform(|schema: &mut Schema| {
        let most = match schema.get("format").and_then(Value::as_str) {
            Some("uint32") => u64::from(u32::MAX),
            Some("uint64") => u64::MAX,
            _ => return,
        };
        if schema.get("maximum").is_none() {
            schema.insert("maximum".to_owned(), most.into());
        }
    });
    settings
        .with_transform(bounded)
        .with_transform(RecursiveTransform(one_of_to_enum))
        .into_generator()
}

/// States the names in a `oneOf` as `enum`, since clients of `openapi-python-client` accept only the
/// first of several `const`. If there are only names, they become one list, and their descriptions part of its own.
fn one_of_to_enum(schema: &mut Schema) {
    let Some(Value::Array(forms)) = schema.get_mut("oneOf") else { return };
    let names: Option<Vec<_>> = forms.iter().map(|form| form.get("const").cloned()).collect();
    let Some(names) = names else {
        for form in forms.iter_mut().filter(|form| form.get("const").is_some()) {
            form["enum"] = json!([form["const"]]);
        }
        return;
    };
    let lines = forms.iter().filter_map(|form| {
        Some(format!("\n- `{}`: {}", form["const"].as_str()?, form["description"].as_str()?))
    });
    let lines: String = lines.collect();
    let about = schema.get("description").and_then(Value::as_str).unwrap_or_default();
    schema.insert("description".to_owned(), format!("{about}\n{lines}").trim().into());
    schema.insert("type".to_owned(), "string".into());
    schema.insert("enum".to_owned(), names.into());
    schema.remove("oneOf");
}

fn operation(route: &Route, problem: &Value, generator: &mut SchemaGenerator) -> Value {
    let mut operation = json!({
        "operationId": operation_id(route),
        "summary": route.about,
        "responses": responses(route, problem, generator),
    });
    if let Some(schema) = route.handler.body {
        let schema = schema(generator);
        let content = json!({ "application/json": { "schema": schema } });
        operation["requestBody"] = json!({ "required": true, "content": content });
    }
    let parameters = route.parameters.iter().map(|parameter| {
        json!({
            "name": parameter.name,
            "in": parameter.location,
            "required": parameter.location == "path",
            "description": parameter.about,
            "schema": parameter.schema,
        })
    });
    operation["parameters"] = parameters.collect();
    if route.role.is_some() {
        // `{}` means that the token is optional: through the socket, or if the server has no
        // tokens.
        operation["security"] = json!([{ "token": [] }, {}]);
    }
    operation
}

/// Derives a name such as `get_tasks_id_wait` from `GET /v1/tasks/{id}/wait`.
fn operation_id(route: &Route) -> String {
    let path =
        route.path.trim_start_matches("/v1").replace(['/', '.'], "_").replace(['{', '}'], "");
    route.method.as_str().to_lowercase() + &path
}

fn responses(route: &Route, problem: &Value, generator: &mut SchemaGenerator) -> Value {
    let mut content = json!({});
    if route.status != axum::http::StatusCode::NO_CONTENT {
        let schema = route.handler.response.map(|schema| schema(generator).to_value());
        let schema = schema.unwrap_or_else(|| match route.content_type {
            "application/octet-stream" => json!({ "type": "string", "format": "binary" }),
            _ => json!({ "type": "string" }),
        });
        content[route.content_type] = json!({ "schema": schema });
    }
    let done = json!({ "description": "Success.", "content": content });
    let mut responses = Map::from_iter([(route.status.as_u16().to_string(), done)]);
    let mut problems: BTreeMap<u16, Vec<ProblemKind>> = BTreeMap::new();
    for kind in route.problems() {
        problems.entry(kind.status()).or_default().push(kind);
    }
    for (status, kinds) in problems {
        let titles: Vec<_> = kinds.iter().map(|kind| kind.title()).collect();
        let content = json!({ "application/problem+json": { "schema": problem } });
        let described =
            json!({ "description": format!("{}.", titles.join(", or: ")), "content": content });
        responses.insert(status.to_string(), described);
    }
    responses.into()
}

/// The schema of a parameter that is an ID or an offset.
pub(crate) fn whole_number() -> Value {
    json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX })
}

pub(crate) fn text(chars_max: usize) -> Value {
    json!({ "type": "string", "maxLength": chars_max })
}
