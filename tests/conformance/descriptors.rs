//! Compares the tables of methods and messages in `src/etcd` with the protobuf descriptors of etcd's
//! Go modules, in the version that `go/go.mod` names, and with those of `docs/reference/quoin.proto`.

use crate::extensions::protoc;
use quoin_etcd::Method;
use quoin_etcd::json::schema::{Field, FieldType, GATEWAY_CALLS};
use quoin_testkit::programs::root;
use quoin_testkit::skip::skip;
use quoin_testkit::succeed;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// The intended differences, each group after its reason.
const INTENDED: &[&str] = &[
    // `Method::is_stream` marks this stream, in which each request has one response.
    "/etcdserverpb.Lease/LeaseKeepAlive lacks serverStreaming",
    // quoin.proto gives these paths in comments, because an option would need an import.
    "/quoin.Atomic/Add adds /v3/atomic/add",
    "/quoin.Atomic/Append adds /v3/atomic/append",
    "/quoin.Atomic/Claim adds /v3/atomic/claim",
    "/quoin.Atomic/Txn adds /v3/atomic/txn",
    "/quoin.Cluster/MemberWant adds /v3/cluster/member/want",
    // The table is shared with LeaseGrantResponse, and the server never sets this field.
    "etcdserverpb.LeaseKeepAliveResponse adds string error = 4",
    // etcd sends this response without a header, and so does quoin.
    "etcdserverpb.MoveLeaderResponse lacks message header = 1",
    // A oneof matters only for parsing JSON, and this message is never parsed.
    "etcdserverpb.ResponseOp adds message response_range = 1",
    "etcdserverpb.ResponseOp adds message response_put = 2",
    "etcdserverpb.ResponseOp adds message response_delete_range = 3",
    "etcdserverpb.ResponseOp adds message response_txn = 4",
    "etcdserverpb.ResponseOp lacks message response_range = 1 in etcdserverpb.ResponseOp.response",
    "etcdserverpb.ResponseOp lacks message response_put = 2 in etcdserverpb.ResponseOp.response",
    "etcdserverpb.ResponseOp lacks message response_delete_range = 3 in etcdserverpb.ResponseOp.response",
    "etcdserverpb.ResponseOp lacks message response_txn = 4 in etcdserverpb.ResponseOp.response",
    // quoin.proto gives this field in SnapshotRequestExtension.
    "etcdserverpb.SnapshotRequest adds bool allow_stale = 100",
    // The gateway has no such call, and src/etcd/range_chunks.rs encodes the message.
    "etcdserverpb.RangeStreamResponse lacks message range_response = 1",
    // The gateway has no such calls, and src/etcd/member.rs decodes and encodes the messages.
    "grpc.health.v1.HealthCheckRequest lacks string service = 1",
    "grpc.health.v1.HealthCheckResponse lacks enum(UNKNOWN=0 SERVING=1 NOT_SERVING=2 SERVICE_UNKNOWN=3) status = 1",
    "grpc.health.v1.HealthListResponse lacks repeated message statuses = 1",
    "grpc.health.v1.HealthListResponse.StatusesEntry lacks string key = 1",
    "grpc.health.v1.HealthListResponse.StatusesEntry lacks message value = 2",
];

/// Methods by their paths, and messages and enums by their full names, as JSON.
#[derive(Default, Clone)]
struct Descriptors {
    methods: BTreeMap<String, Value>,
    types: BTreeMap<String, Value>,
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn type_name(value: &Value) -> &str {
    text(value).trim_start_matches('.')
}

impl Descriptors {
    /// Reports a skip and returns `None` if Go or protoc is missing.
    fn load() -> Option<Descriptors> {
        if Command::new("go").arg("version").output().is_err() {
            skip("go is not installed");
            return None;
        }
        let own = tempfile::NamedTempFile::new().expect("a file");
        succeed(protoc()?.arg("--descriptor_set_out").arg(own.path()));
        let mut go = Command::new("go");
        go.current_dir(root().join("tests/conformance/go"));
        let set = succeed(go.args(["run", "./descriptors"]).arg(own.path()));
        let set: Value = serde_json::from_str(&set).expect("JSON");
        let mut all = Descriptors::default();
        for file in list(&set["file"]) {
            let package = text(&file["package"]);
            all.add_types(package, file);
            for service in list(&file["service"]) {
                for method in list(&service["method"]) {
                    let [service, name] = [service, method].map(|it| text(&it["name"]));
                    let path = format!("/{package}.{service}/{name}");
                    all.methods.insert(path, method.clone());
                }
            }
        }
        Some(all)
    }

    /// Adds the types that a file or a message declares.
    fn add_types(&mut self, scope: &str, parent: &Value) {
        for kind in ["messageType", "nestedType", "enumType"] {
            for declared in list(&parent[kind]) {
                let name = format!("{scope}.{}", text(&declared["name"]));
                self.add_types(&name, declared);
                self.types.insert(name, declared.clone());
            }
        }
    }

    /// Describes a field of a message in the same form as [`describe_row`].
    fn describe(&self, message: &str, field: &Value) -> String {
        let mut kind = text(&field["type"])["TYPE_".len()..].to_lowercase();
        if kind == "enum" {
            let values = list(&self.types[type_name(&field["typeName"])]["value"]).iter();
            kind = describe_enum(values.map(|it| (it["number"].to_string(), text(&it["name"]))));
        }
        // protoc puts each optional field into a oneof of its own.
        let is_optional = field["proto3Optional"] == true;
        let oneof = field["oneofIndex"]
            .as_u64()
            .filter(|_| !is_optional)
            .map(|index| {
                let oneof = &self.types[message]["oneofDecl"][index as usize];
                format!("{message}.{}", text(&oneof["name"]))
            });
        let is_repeated = field["label"] == "LABEL_REPEATED";
        let declaration = format!("{kind} {} = {}", text(&field["name"]), field["number"]);
        describe_field(is_repeated, is_optional, &declaration, oneof.as_deref())
    }
}

/// Describes a field of quoin's tables, much as a `.proto` file declares it.
fn describe_row(field: &Field) -> String {
    let kind = match field.kind {
        FieldType::Bytes => "bytes",
        FieldType::Text => "string",
        FieldType::Int64 => "int64",
        FieldType::Uint64 => "uint64",
        FieldType::Uint32 => "uint32",
        FieldType::Bool => "bool",
        FieldType::Message(_) => "message",
        FieldType::Enum(names) => {
            let numbers = (0..).map(|number: u32| number.to_string());
            &describe_enum(numbers.zip(names.iter().copied()))
        }
    };
    let declaration = format!("{kind} {} = {}", field.name, field.number);
    describe_field(field.repeated, field.optional, &declaration, field.oneof)
}

fn describe_enum<'a>(values: impl Iterator<Item = (String, &'a str)>) -> String {
    let values = Vec::from_iter(values.map(|(number, name)| format!("{name}={number}")));
    format!("enum({})", values.join(" "))
}

fn describe_field(
    is_repeated: bool,
    is_optional: bool,
    declaration: &str,
    oneof: Option<&str>,
) -> String {
    let label = match (is_repeated, is_optional) {
        (true, _) => "repeated ",
        (false, true) => "optional ",
        (false, false) => "",
    };
    let oneof = oneof.map_or(String::new(), |name| format!(" in {name}"));
    format!("{label}{declaration}{oneof}")
}

struct Comparison<'a> {
    descriptors: &'a Descriptors,
    /// The messages that were compared, each with the addresses of its tables. A message may have
    /// several tables, and may contain itself.
    compared: BTreeMap<&'a str, BTreeSet<*const Field>>,
    differences: BTreeSet<String>,
}

impl<'a> Comparison<'a> {
    /// Records what only one side has.
    fn compare(&mut self, subject: &str, declared: &BTreeSet<String>, ours: &BTreeSet<String>) {
        let lacking = declared.difference(ours).map(|it| ("lacks", it));
        let added = ours.difference(declared).map(|it| ("adds", it));
        for (verb, what) in lacking.chain(added) {
            self.differences.insert(format!("{subject} {verb} {what}"));
        }
    }

    /// Compares a message and the messages in it with a table. Without a table, all fields are
    /// lacking, unless the message has a table elsewhere.
    fn compare_message(&mut self, name: &'a str, table: Option<&[Field]>) {
        if table.is_none() && self.compared.contains_key(name) {
            return;
        }
        let rows = table.unwrap_or_default();
        if !self.compared.entry(name).or_default().insert(rows.as_ptr()) {
            return;
        }
        let descriptors = self.descriptors;
        let fields = list(&descriptors.types[name]["field"]);
        let declared = fields.iter().map(|field| descriptors.describe(name, field));
        // quoin.proto has copies of some of etcd's messages, which share their tables.
        let ours = rows.iter().map(describe_row).map(|row| {
            if name.starts_with("quoin.") {
                row.replace(" in etcdserverpb.", " in quoin.")
            } else {
                row
            }
        });
        self.compare(name, &declared.collect(), &ours.collect());
        for field in fields.iter().filter(|it| it["type"] == "TYPE_MESSAGE") {
            let inner = rows.iter().find_map(|row| match row.kind {
                FieldType::Message(inner) if field["number"] == row.number => Some(inner),
                _ => None,
            });
            self.compare_message(type_name(&field["typeName"]), inner);
        }
    }

    /// Compares in which directions a method streams, and its paths in the gateway.
    fn compare_method(&mut self, method: Method, descriptor: &Value) {
        let rule = &descriptor["options"]["[google.api.http]"];
        let rules = list(&rule["additionalBindings"]).iter().chain([rule]);
        let paths = rules.filter_map(|rule| rule["post"].as_str());
        let mut declared = BTreeSet::from_iter(paths.map(str::to_owned));
        let calls = GATEWAY_CALLS.iter().filter(|call| call.1 == method);
        let mut ours = BTreeSet::from_iter(calls.map(|call| format!("/v3{}", call.0)));
        for (direction, streams) in [
            ("clientStreaming", method.client_streaming()),
            ("serverStreaming", method.server_streaming()),
        ] {
            declared.extend((descriptor[direction] == true).then(|| direction.to_owned()));
            ours.extend(streams.then(|| direction.to_owned()));
        }
        self.compare(&method.path(), &declared, &ours);
    }
}

/// Returns a line for each thing that quoin's tables lack or add.
fn differences(descriptors: &Descriptors) -> BTreeSet<String> {
    let mut comparison = Comparison {
        descriptors,
        compared: BTreeMap::new(),
        differences: BTreeSet::new(),
    };
    let declared = descriptors.methods.keys().cloned().collect();
    comparison.compare("the API", &declared, &Method::ALL.map(Method::path).into());
    for method in Method::ALL {
        if let Some(descriptor) = descriptors.methods.get(&method.path()) {
            comparison.compare_method(method, descriptor);
        }
    }
    for (_, method, request, response) in GATEWAY_CALLS {
        if let Some(descriptor) = descriptors.methods.get(&method.path()) {
            comparison.compare_message(type_name(&descriptor["inputType"]), Some(request));
            comparison.compare_message(type_name(&descriptor["outputType"]), Some(response));
        }
    }
    // The other calls have no tables. `extensions.rs` tests the messages of quoin's own.
    let methods = descriptors.methods.iter();
    for (_, descriptor) in methods.filter(|(path, _)| !path.starts_with("/quoin.")) {
        for message in ["inputType", "outputType"] {
            comparison.compare_message(type_name(&descriptor[message]), None);
        }
    }
    comparison.differences
}

#[test]
fn the_tables_differ_from_the_descriptors_only_as_listed() {
    let Some(descriptors) = Descriptors::load() else {
        return;
    };
    let found = differences(&descriptors);
    let listed = BTreeSet::from_iter(INTENDED.iter().map(|line| (*line).to_owned()));
    let unlisted = Vec::from_iter(found.difference(&listed));
    assert!(unlisted.is_empty(), "in quoin's tables: {unlisted:#?}");
    let outdated = Vec::from_iter(listed.difference(&found));
    assert!(outdated.is_empty(), "listed, but not found: {outdated:#?}");
}

#[test]
fn a_new_field_enum_value_or_method_of_etcd_is_noticed() {
    let Some(mut descriptors) = Descriptors::load() else {
        return;
    };
    let before = differences(&descriptors);
    let field = json!({"name": "new", "number": 99, "type": "TYPE_BOOL"});
    let value = json!({"name": "NEW", "number": 2});
    for (name, part, addition) in [
        ("mvccpb.KeyValue", "field", field.clone()),
        ("etcdserverpb.RangeStreamResponse", "field", field),
        ("mvccpb.Event.EventType", "value", value),
    ] {
        let declared = descriptors.types.get_mut(name).expect("a type");
        let parts = declared[part].as_array_mut().expect("a list");
        parts.push(addition);
    }
    let put = descriptors.methods["/etcdserverpb.KV/Put"].clone();
    descriptors.methods.insert("/new.KV/Put".to_owned(), put);
    assert_eq!(
        Vec::from_iter(differences(&descriptors).difference(&before)),
        [
            "etcdserverpb.RangeStreamResponse lacks bool new = 99",
            "mvccpb.Event adds enum(PUT=0 DELETE=1) type = 1",
            "mvccpb.Event lacks enum(PUT=0 DELETE=1 NEW=2) type = 1",
            "mvccpb.KeyValue lacks bool new = 99",
            "the API lacks /new.KV/Put",
        ]
    );
}
