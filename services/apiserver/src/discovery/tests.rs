use super::*;

fn first_difference(path: &str, want: &Value, got: &Value) -> Option<String> {
    match (want, got) {
        (Value::Object(a), Value::Object(b)) => a.keys().chain(b.keys()).find_map(|k| {
            first_difference(&format!("{path}.{k}"), a.get(k).unwrap_or(&Value::Null), b.get(k).unwrap_or(&Value::Null))
        }),
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            a.iter().zip(b).enumerate().find_map(|(i, (a, b))| first_difference(&format!("{path}[{i}]"), a, b))
        }
        (a, b) if a == b => None,
        (a, b) => Some(format!("{path}:\n  upstream {a}\n  trireme  {b}")),
    }
}

#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn documents_match_upstream() {
    let directory = trireme_testkit::golden().expect("TRIREME_GOLDEN is not set");
    // Not every document has a golden file.
    let golden = |name: &str| -> Option<Value> {
        let text = std::fs::read(directory.join("documents").join(name)).ok()?;
        Some(serde_json::from_slice(&text).unwrap())
    };
    let registry = Registry::builtin();
    let remotes = RemoteApis::default();
    let discovery = Discovery::new(registry, &remotes, "192.0.2.2:26443");
    let mut compared = 0;
    let mut differences = Vec::new();
    for (path, document) in &discovery.documents {
        let name = match path.as_str() {
            "/version" => "version.json".to_owned(),
            path => format!("{}.json", path.trim_start_matches('/').replace('/', ".")),
        };
        let Some(want) = golden(&name) else { continue };
        compared += 1;
        let got: Value = serde_json::from_slice(&document.body).unwrap();
        differences.extend(first_difference(path, &want, &got));
    }
    for (name, document) in [("api.aggregated-v2.json", &discovery.api), ("apis.aggregated-v2.json", &discovery.apis)] {
        let Some(want) = golden(name) else { continue };
        let got: Value = serde_json::from_slice(&document.body).unwrap();
        differences.extend(first_difference(name, &want, &got));
    }
    if let Some(want) = golden("root.json") {
        differences.extend(first_difference("root", &want["paths"], &serde_json::json!(paths(registry, &remotes))));
    }
    assert!(differences.is_empty() && compared > 40, "{compared} compared; {}", differences.join("\n"));
}

#[test]
fn accept_header_selects_the_format() {
    let discovery = Discovery::new(Registry::builtin(), &RemoteApis::default(), "192.0.2.2:26443");
    let send = |path: &str, accept: &str| {
        let mut request = Request { accept: accept.to_owned(), ..Request::default() };
        request.info.path = path.to_owned();
        match discovery.respond(&request) {
            Some(DocumentResponse::Raw(RawResponse { content_type, body: Body::Full(body), .. })) => {
                (content_type, body)
            }
            Some(DocumentResponse::Status(status)) => (status.code.to_string(), Bytes::new()),
            _ => panic!("no response"),
        }
    };
    let list = "g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    assert_eq!(
        send("/apis", &format!("application/json;{list},application/json")).0,
        format!("application/json;{list}")
    );
    assert_eq!(send("/apis", "application/json").0, "application/json");
    assert_eq!(send("/apis/apps", "text/plain").0, "406");
    let protobuf = "application/vnd.kubernetes.protobuf";
    for (path, accept, kind) in [
        ("/apis", &*format!("{protobuf};{list}"), "APIGroupDiscoveryList"),
        ("/apis", protobuf, "APIGroupList"),
        ("/api", protobuf, "APIVersions"),
        ("/apis/apps/v1", protobuf, "APIResourceList"),
    ] {
        let (content_type, body) = send(path, accept);
        assert_eq!(content_type, accept);
        // The encoded document has the same content as the JSON form.
        let message = trireme_machinery::codec::protobuf::decode_envelope(&body).unwrap();
        assert_eq!(message.kind, kind);
        let ty = Registry::builtin().type_of(&message.api_version, kind).unwrap();
        let schema = Registry::builtin().schema();
        let decoded = trireme_machinery::codec::protobuf::decode(schema, ty, message.raw).unwrap();
        let normalize = |value: Value| {
            let strictness = trireme_machinery::schema::decode::Strictness::Ignore;
            let mut value = trireme_machinery::schema::decode::normalise(schema, ty, value, strictness).unwrap().0;
            value.as_object_mut().unwrap().retain(|key, _| !matches!(key.as_str(), "kind" | "apiVersion"));
            value
        };
        let json = send(path, &accept.replace(protobuf, "application/json")).1;
        assert_eq!(normalize(decoded), normalize(serde_json::from_slice(&json).unwrap()));
    }
}
