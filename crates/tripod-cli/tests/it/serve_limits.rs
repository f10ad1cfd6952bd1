//! Tests the limits of a server for a single request and for all tasks.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::harness::TestDir;
use crate::harness::http::{JSON, Reply};
use crate::harness::server::Server;

const BODY_BYTES_MAX: u64 = 16 << 20;

/// The OpenAPI document of a server.
struct Document(Value);

/// The shortest value that exceeds one of its limits.
struct TooLong {
    /// The path of the part that is too long, as in error messages.
    place: String,
    most: u64,
    value: Value,
}

impl Document {
    fn of(server: &Server) -> Self {
        Self(server.get("/v1/openapi.json").body)
    }

    /// All operations with their methods and paths.
    fn operations(&self) -> impl Iterator<Item = (String, &str, &Value)> {
        let paths = self.0["paths"].as_object().unwrap().iter();
        paths.flat_map(|(path, operations)| {
            let operations = operations.as_object().unwrap().iter();
            operations.map(move |(method, it)| (method.to_uppercase(), path.as_str(), it))
        })
    }

    /// The alternatives of a schema, with resolved references.
    fn forms<'a>(&'a self, schema: &'a Value) -> Vec<&'a Value> {
        if let Some(name) = schema["$ref"].as_str() {
            return self.forms(&self.0["components"]["schemas"][name.rsplit('/').next().unwrap()]);
        }
        // If the schema has a type, its alternatives only restrict combinations of fields.
        let others = ["anyOf", "oneOf"].iter().filter_map(|either| schema[either].as_array());
        let others: Vec<_> = others.flatten().filter(|_| schema["type"].is_null()).collect();
        match others.is_empty() {
            true => vec![schema],
            false => others.into_iter().flat_map(|form| self.forms(form)).collect(),
        }
    }

    /// The shortest valid value of a schema.
    fn shortest(&self, schema: &Value) -> Value {
        let form = self.forms(schema)[0];
        match types(form)[..] {
            _ if form["enum"].is_array() => form["enum"][0].clone(),
            ["string", ..] => form.get("const").cloned().unwrap_or_else(|| "x".into()),
            ["integer", ..] => form["minimum"].clone(),
            ["array", ..] => json!([]),
            ["object", ..] => {
                let required = form["required"].as_array().into_iter().flatten();
                let field = |name: &str| self.shortest(&form["properties"][name]);
                required
                    .map(|name| name.as_str().unwrap())
                    .map(|name| (name, field(name)))
                    .collect()
            }
            _ => Value::Null,
        }
    }

    /// Values of a schema at `place` that each exceed one limit.
    ///
    /// # Panics
    /// If a string, list or map has no limit.
    fn too_long(&self, schema: &Value, place: &str) -> Vec<TooLong> {
        let mut all = Vec::new();
        let too_long = |most, value| TooLong { place: place.to_owned(), most, value };
        if let Some(most) = schema["x-maxBytes"].as_u64() {
            all.push(too_long(most, "x".repeat(most as usize).into()));
        }
        for form in self.forms(schema) {
            let limit = |name: &str| {
                form[name].as_u64().unwrap_or_else(|| panic!("`{place}` has no {name}: {form}"))
            };
            match types(form)[..] {
                _ if form["enum"].is_array() || !form["const"].is_null() => {}
                ["string", ..] => {
                    let most = limit("maxLength");
                    all.push(too_long(most, "x".repeat(most as usize + 1).into()));
                }
                ["array", ..] => {
                    let most = limit("maxItems");
                    let item = self.shortest(&form["items"]);
                    all.push(too_long(most, vec![item; most as usize + 1].into()));
                    let within = self.too_long(&form["items"], &format!("{place}[0]"));
                    all.extend(within.into_iter().map(|within| {
                        let value = json!([within.value]);
                        TooLong { value, ..within }
                    }));
                }
                ["object", ..] => all.extend(self.too_long_within(form, place)),
                [] => {
                    let most = limit("x-maxDepth");
                    let nested = (0..=most).fold(Value::Null, |value, _| json!([value]));
                    limit("x-maxBytes");
                    all.push(too_long(most, nested));
                }
                _ => {}
            }
        }
        all
    }

    fn too_long_within(&self, form: &Value, place: &str) -> Vec<TooLong> {
        let named = |name: &str| match place {
            "" => name.to_owned(),
            _ => format!("{place}.{name}"),
        };
        let mut all = Vec::new();
        for (name, schema) in form["properties"].as_object().into_iter().flatten() {
            for within in self.too_long(schema, &named(name)) {
                let mut value = self.shortest(form);
                value[name] = within.value;
                all.push(TooLong { value, ..within });
            }
        }
        let values = &form["additionalProperties"];
        if !values.is_object() {
            assert_eq!(*values, false, "`{place}` takes any field: {form}");
            return all;
        }
        let entries_max = form["maxProperties"].as_u64().expect("a map has a limit");
        let name_max = form["propertyNames"]["maxLength"].as_u64().expect("its names have a limit");
        let entry = |name: String| (name, self.shortest(values));
        let many = (0..=entries_max).map(|number| entry(number.to_string())).collect();
        all.push(TooLong { place: place.to_owned(), most: entries_max, value: many });
        let long = [entry("x".repeat(name_max as usize + 1))].into_iter().collect();
        all.push(TooLong { place: place.to_owned(), most: name_max, value: long });
        all.extend(self.too_long(values, &named("x")).into_iter().map(|within| {
            let value = json!({ "x": within.value });
            TooLong { value, ..within }
        }));
        all
    }
}

fn types(schema: &Value) -> Vec<&str> {
    match &schema["type"] {
        Value::Array(types) => types.iter().filter_map(Value::as_str).collect(),
        other => other.as_str().into_iter().collect(),
    }
}

/// Checks that a request was refused because of the part that is too long.
#[track_caller]
fn check(reply: &Reply, place: &str, most: u64) {
    let detail = reply.body["detail"].as_str().unwrap_or_default();
    assert!([413, 422].contains(&reply.status), "`{place}` is not refused: {reply:?}");
    // The limit of a whole command can be lower than those of its parts.
    let said = detail.split('`').nth(1).unwrap_or_default();
    assert!(!said.is_empty() && place.starts_with(said), "`{place}`: {detail}");
    assert!(said != place || detail.ends_with(&format!("the limit is {most}")), "{detail}");
}

/// The path of a route with a value for its parameter.
fn filled(path: &str) -> String {
    path.replace("{id}", "1").replace("{name}", "default")
}

#[test]
#[ignore = "takes long; `cargo xtask verify large-inputs` runs it"]
fn every_documented_limit_of_a_body_is_enforced() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let document = Document::of(&server);
    let mut count = 0;
    let mut long_fields = BTreeSet::new();
    for (method, path, operation) in document.operations() {
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        if schema.is_null() {
            continue;
        }
        for TooLong { place, most, value } in document.too_long(schema, "") {
            // The body itself would be too large, which `serve_problems` tests.
            if most == BODY_BYTES_MAX {
                continue;
            }
            count += 1;
            // Test a field with megabytes only once, even if several routes have it.
            let field = place.rsplit('.').next().unwrap_or(&place).to_owned();
            if most >= 1 << 20 && !long_fields.insert((field, value.is_string())) {
                continue;
            }
            let reply = server.ask(&method, &filled(path), JSON, &value.to_string());
            check(&reply, &place, most);
        }
    }
    assert!(count > 100, "{count}");
    assert_eq!(server.get("/v1/tasks").body, json!({ "tasks": [] }));
}

#[test]
fn every_documented_limit_of_a_parameter_is_enforced() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let document = Document::of(&server);
    let mut count = 0;
    for (method, path, operation) in document.operations() {
        for parameter in operation["parameters"].as_array().unwrap() {
            let name = parameter["name"].as_str().unwrap();
            for TooLong { most, value, .. } in document.too_long(&parameter["schema"], name) {
                let values: Vec<_> = match &value {
                    Value::Array(values) => {
                        values.iter().map(|value| value.as_str().unwrap()).collect()
                    }
                    value => vec![value.as_str().unwrap()],
                };
                let reply = match parameter["in"].as_str().unwrap() {
                    "path" => {
                        let path = path.replace(&format!("{{{name}}}"), values[0]);
                        server.ask(&method, &path, JSON, "{}")
                    }
                    "header" => {
                        let header = format!("{JSON}{name}: {}\r\n", values[0]);
                        server.ask(&method, &filled(path), &header, "{}")
                    }
                    _ => {
                        let query: Vec<_> =
                            values.iter().map(|value| format!("{name}={value}")).collect();
                        let path = format!("{}?{}", filled(path), query.join("&"));
                        server.ask(&method, &path, JSON, "")
                    }
                };
                check(&reply, name, most);
                count += 1;
            }
        }
    }
    assert!(count > 15, "{count}");
}

#[test]
fn a_full_server_refuses_tasks_but_accepts_results() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--queue-mem", "8M"]);
    let long = "x".repeat(1 << 19);
    let full = loop {
        let reply = server.post("/v1/tasks", &json!({ "payload": long }));
        if reply.status != 201 {
            break reply;
        }
    };
    assert_eq!((full.status, &full.body["type"]), (429, &"urn:tripod:problem:memory-full".into()));
    assert!(full.head.contains("retry-after: 1"), "{}", full.head);

    let leases = server.post("/v1/leases", &json!({ "tasks_max": 1_000 })).body;
    let leases = leases["leases"].as_array().unwrap();
    assert!(leases.len() > 10, "{}", leases.len());
    let claim =
        |place: usize| json!({ "task": leases[place]["task"], "token": leases[place]["token"] });
    for (place, verb, (field, said), state) in [
        (0, "heartbeat", ("progress", &long), "running"),
        (1, "complete", ("result", &long), "succeeded"),
        (2, "fail", ("error", &"ü".repeat(5 << 20)), "queued"),
    ] {
        let mut claim = claim(place);
        claim[field] = said.as_str().into();
        let reply = server.post(&format!("/v1/leases/{verb}"), &json!({ "claims": [claim] }));
        assert_eq!(reply.body["answers"][0]["state"], state, "{verb}: {}", reply.head);
    }
    let released = server.post("/v1/leases/release", &json!({ "claims": [claim(0)] }));
    assert_eq!(released.body["answers"][0]["state"], "queued");

    let task = server.get(&format!("/v1/tasks/{}", leases[2]["task"])).body;
    let error = task["end"]["error"].as_str().unwrap();
    assert!(error.starts_with("üü") && error.ends_with("\n[cut: it had 10485760 bytes]"));
    assert_eq!(server.post("/v1/tasks", &json!({ "payload": long })).status, 201);
}

#[test]
fn a_worker_gets_as_many_tasks_as_fit_in_a_response() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let payload = "x".repeat((1 << 20) - 2);
    for _ in 0..18 {
        assert_eq!(server.post("/v1/tasks", &json!({ "payload": payload })).status, 201);
    }
    for expected in [16, 2] {
        let leases = server.post("/v1/leases", &json!({ "tasks_max": 1_000 })).body;
        let leases = leases["leases"].as_array().unwrap();
        assert_eq!(leases.len(), expected);
        assert!(leases.iter().all(|lease| lease["attempt"] == 1));
    }
}
