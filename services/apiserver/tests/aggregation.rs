//! Aggregated API servers.

use std::net::TcpListener;
use std::path::Path;

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::dev::{Extensions, ServerHandle};
use actix_web::rt::net::TcpStream;
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};
use base64::Engine as _;
use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::{Value, json};
use trireme_pki::{CaName, Identity, Pki, Usage};
use trireme_service::tls::{self, CaBundle, ClientAuth};

use crate::harness::{Cluster, TIMEOUT};

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const API_SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1alpha1.wardle.example.com";
const GROUP: &str = "/apis/wardle.example.com/v1alpha1";
/// A version that is missing from the server's own OpenAPI documents.
const OLDER_GROUP: &str = "/apis/wardle.example.com/v1";
const AGGREGATED_DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// The identity in a connection's client certificate.
#[derive(Clone)]
struct ClientCertificate(String);

/// An API server with one resource and only the features of Kubernetes 1.17.
async fn wardle(http: HttpRequest, body: Bytes) -> HttpResponse {
    let flunders = format!("{GROUP}/namespaces/a/flunders");
    let response = match http.path() {
        GROUP | OLDER_GROUP => {
            let flunder = json!({"name": "flunders", "singularName": "", "namespaced": true, "kind": "Flunder", "verbs": ["get"]});
            json!({"kind": "APIResourceList", "groupVersion": "wardle.example.com/v1alpha1", "resources": [flunder]})
        }
        "/openapi/v2" => json!({
            "swagger": "2.0",
            "paths": {
                &flunders: {"get": {"responses": {"200": {"schema": {"$ref": "#/definitions/Flunder"}}}}},
                format!("{OLDER_GROUP}/flunders"): {"get": {"produces": ["application/json"], "responses": {"200": {"schema": {"$ref": "#/definitions/Flunder"}}}}},
                "/apis/": {},
            },
            "definitions": {"Flunder": {"type": "object"}, "Unused": {}},
        }),
        "/openapi/v3" => json!({"paths": {&GROUP[1..]: {"serverRelativeURL": format!("/openapi/v3{GROUP}?hash=1")}}}),
        path if path == format!("/openapi/v3{GROUP}") => json!({"openapi": "3.0.0"}),
        path if path == flunders && http.query_string().contains("watch=true") => {
            let first =
                futures::stream::iter([Ok::<_, std::io::Error>(Bytes::from("{\"type\":\"ADDED\",\"object\":{}}\n"))]);
            return HttpResponse::Ok().streaming(first.chain(futures::stream::pending()));
        }
        path if path == flunders && http.query_string().contains("moved=true") => {
            return HttpResponse::Found().insert_header(("location", "/")).finish();
        }
        path if path == flunders && http.query_string().contains("slow=true") => return std::future::pending().await,
        path if path == flunders => {
            let headers = http.headers().iter().map(|(name, value)| json!([name.as_str(), value.to_str().unwrap()]));
            let headers: Vec<Value> = headers.collect();
            let client_name = http.conn_data::<ClientCertificate>().map(|client_name| client_name.0.clone());
            json!({"headers": headers, "shown": client_name, "body": String::from_utf8_lossy(&body), "query": http.query_string()})
        }
        _ => return HttpResponse::NotFound().finish(),
    };
    HttpResponse::Ok().json(response)
}

/// Serves `wardle` on a free port, with a certificate for its Service's name.
fn serve(dir: &Path, front_proxy_ca: CaBundle) -> (u16, Vec<u8>, ServerHandle) {
    let pki = Pki::open(&dir.join("wardle")).unwrap();
    let identity = Identity {
        file: "wardle".into(),
        ca: CaName::Cluster,
        common_name: "wardle".into(),
        organization: None,
        addresses: vec!["api.a.svc".into()],
        usage: Usage::Server,
    };
    let pair = pki.issue(&identity).unwrap();
    let identity = tls::Identity::from_files(pair.cert, pair.key).unwrap();
    let config = tls::server_config(&identity, &ClientAuth::Optional(front_proxy_ca), &["http/1.1"]).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let record_certificate = |io: &dyn std::any::Any, data: &mut Extensions| {
        let stream = io.downcast_ref::<TlsStream<TcpStream>>().unwrap();
        if let Some(certificate) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first) {
            data.insert(ClientCertificate(tls::Peer::from_certificate(certificate).unwrap().common_name));
        }
    };
    let server = HttpServer::new(|| App::new().default_service(web::to(wardle)))
        .workers(1)
        .disable_signals()
        .shutdown_timeout(0)
        .on_connect(record_certificate)
        .listen_rustls_0_23(listener, (*config).clone())
        .unwrap()
        .run();
    let handle = server.handle();
    tokio::spawn(server);
    (port, std::fs::read(pki.ca_file(CaName::Cluster)).unwrap(), handle)
}

async fn wait_for_condition(cluster: &Cluster, reason: &str) -> Value {
    let poll = async || {
        let api_service = cluster.get(API_SERVICE).await.json();
        // There is no condition before the first availability check.
        Some(api_service["status"]["conditions"][0].clone()).filter(|condition| condition["reason"] == reason)
    };
    cluster.wait_for(reason, poll).await
}

/// The group's version in the aggregated discovery document.
async fn wait_for_discovery(cluster: &Cluster, freshness: &str) -> Value {
    let poll = async || {
        let list = cluster.send("GET", "/apis", &[("accept", AGGREGATED_DISCOVERY)], "").await.json();
        let group = list["items"].as_array()?.iter().find(|item| item["metadata"]["name"] == "wardle.example.com")?;
        Some(group["versions"][0].clone()).filter(|version| version["freshness"] == freshness)
    };
    cluster.wait_for(freshness, poll).await
}

#[tokio::test]
async fn aggregated_server_serves_its_group() {
    let mut cluster = Cluster::new();
    let pki = Pki::open(&cluster.pki_path("")).unwrap();
    let proxy_client = pki.issue(&Identity::front_proxy_client()).unwrap();
    let front_proxy_ca = pki.ca_file(CaName::FrontProxy);
    cluster.start_store();
    cluster.start_api(&[
        &format!("--proxy-client-cert-file={}", proxy_client.cert.display()),
        &format!("--proxy-client-key-file={}", proxy_client.key.display()),
    ]);
    cluster.wait_until_ready().await;
    let (port, ca, server) = serve(cluster.dir.path(), CaBundle::from_file(front_proxy_ca).unwrap());
    cluster.namespace("a").await;
    let created = cluster
        .post(API_SERVICES, &json!({
            "metadata": {"name": "v1alpha1.wardle.example.com"},
            "spec": {
                "group": "wardle.example.com", "version": "v1alpha1", "groupPriorityMinimum": 2000, "versionPriority": 200,
                "service": {"namespace": "a", "name": "api", "port": port},
                "caBundle": base64::engine::general_purpose::STANDARD.encode(ca),
            },
        }))
        .await;
    assert_eq!(created.status, 201, "{}", created.text);
    let missing = wait_for_condition(&cluster, "ServiceNotFound").await;
    assert_eq!(
        (&missing["status"], &missing["message"]),
        (&json!("False"), &json!("service/api in \"a\" is not present"))
    );
    let rejected = cluster.get(&format!("{GROUP}/namespaces/a/flunders")).await;
    assert_eq!((rejected.status, rejected.text.as_str()), (503, "service unavailable\n"));

    let service = json!({"metadata": {"name": "api"}, "spec": {"type": "ExternalName", "externalName": "localhost"}});
    cluster.post("/api/v1/namespaces/a/services", &service).await;
    assert_eq!(wait_for_condition(&cluster, "Passed").await["message"], "all checks passed");
    assert_eq!(wait_for_discovery(&cluster, "Current").await["resources"][0]["resource"], "flunders");
    assert_eq!(cluster.get("/apis/wardle.example.com").await.json()["preferredVersion"]["version"], "v1alpha1");
    assert_eq!(cluster.get(GROUP).await.json()["resources"][0]["kind"], "Flunder");

    let flunders = format!("{GROUP}/namespaces/a/flunders");
    let redirect = cluster.get(&format!("{flunders}?moved=true")).await;
    let reason = "the backend attempted to redirect this request, which is not permitted";
    assert_eq!((redirect.status, redirect.text.as_str()), (502, reason));
    let forged = [("x-remote-user", "eve"), ("x-remote-extra-scope", "all")];
    let echo = cluster.send("POST", &format!("{flunders}?dryRun=All"), &forged, "{\"a\": 1}").await;
    assert_eq!(echo.headers["content-type"], "application/json");
    let echo = echo.json();
    assert_eq!(
        (&echo["shown"], &echo["body"], &echo["query"]),
        (&json!("front-proxy-client"), &json!("{\"a\": 1}"), &json!("dryRun=All"))
    );
    let headers = echo["headers"].as_array().unwrap();
    let header_values = |name: &str| -> Vec<&Value> {
        headers.iter().filter(|header| header[0] == name).map(|header| &header[1]).collect()
    };
    assert_eq!(header_values("x-remote-user"), [&json!("admin")]);
    assert!(header_values("x-remote-group").contains(&&json!("system:masters")), "{headers:?}");
    assert!(header_values("x-remote-extra-scope").is_empty(), "{headers:?}");
    // The client has sent `localhost` without a port.
    assert_eq!(header_values("host"), [&json!(format!("localhost:{port}"))]);
    assert_eq!(header_values("x-forwarded-host"), header_values("host"));
    assert_eq!(header_values("x-forwarded-proto"), [&json!("https")]);
    assert!(header_values("authorization").is_empty() && header_values("audit-id").len() == 1, "{headers:?}");
    let mut watch = cluster.watch(&format!("{flunders}?watch=true")).await;
    assert_eq!(watch.next().await.unwrap()["type"], "ADDED");
    drop(watch);

    let index = cluster.get("/openapi/v3").await.json();
    let url = index["paths"][&GROUP[1..]]["serverRelativeURL"].as_str().unwrap();
    assert_eq!(cluster.get(url).await.json(), json!({"openapi": "3.0.0"}));
    let mut older = cluster.get(API_SERVICE).await.json();
    older["metadata"] = json!({"name": "v1.wardle.example.com"});
    older["spec"]["version"] = json!("v1");
    assert_eq!(cluster.post(API_SERVICES, &older).await.status, 201);
    let document = async || {
        let index = cluster.get("/openapi/v3").await.json();
        let url = index["paths"][&OLDER_GROUP[1..]]["serverRelativeURL"].as_str()?.to_owned();
        Some(cluster.get(&url).await.json())
    };
    let document = cluster.wait_for("a document converted from Swagger", document).await;
    let response = &document["paths"][format!("{OLDER_GROUP}/flunders")]["get"]["responses"]["200"]["content"];
    let flunder = json!({"$ref": "#/components/schemas/Flunder"});
    assert_eq!(response["application/json"]["schema"], flunder, "{document}");
    cluster.delete(&format!("{API_SERVICES}/v1.wardle.example.com")).await;
    let swagger = cluster.get("/openapi/v2").await.json();
    assert!(swagger["paths"][&flunders].is_object() && swagger["definitions"]["Flunder"].is_object());
    assert!(swagger["definitions"].get("Unused").is_none());

    // A proxied request holds a seat, in addition to the metrics request.
    let slow = format!("{flunders}?slow=true");
    let two_seats_taken = async || {
        let metrics = cluster.get("/metrics").await.text;
        let seats = metrics.lines().filter(|line| line.starts_with("apiserver_flowcontrol_current_executing_seats{"));
        let seats = seats.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>();
        (seats >= 2.0).then_some(())
    };
    tokio::select! {
        response = cluster.get(&slow) => panic!("{}", response.text),
        () = cluster.wait_for("the proxied request's seat", two_seats_taken) => {}
    }

    tokio::time::timeout(TIMEOUT, server.stop(false)).await.unwrap();
    // A change triggers an immediate check.
    cluster.merge_patch(API_SERVICE, &json!({"spec": {"versionPriority": 400}})).await;
    wait_for_condition(&cluster, "FailedDiscoveryCheck").await;
    assert_eq!(wait_for_discovery(&cluster, "Stale").await["resources"][0]["resource"], "flunders");
    cluster.delete(API_SERVICE).await;
    let removed = async || (cluster.get("/apis/wardle.example.com").await.status == 404).then_some(());
    cluster.wait_for("the group's removal", removed).await;
    assert_eq!(cluster.get(&flunders).await.status, 404);
}

#[tokio::test]
async fn local_groups_have_api_services() {
    let cluster = Cluster::start().await;
    let apps = cluster.get(&format!("{API_SERVICES}/v1.apps")).await.json();
    assert_eq!(apps["metadata"]["labels"], json!({"kube-aggregator.kubernetes.io/automanaged": "onstart"}));
    let spec = json!({"group": "apps", "groupPriorityMinimum": 17800, "version": "v1", "versionPriority": 15});
    assert_eq!((&apps["spec"], &apps["status"]["conditions"][0]["reason"]), (&spec, &json!("Local")));
    let names = json!({"plural": "foos", "singular": "foo", "kind": "Foo"});
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let crd = json!({"metadata": {"name": "foos.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": names,
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    }});
    let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    cluster.post(crds, &crd).await;
    let api_service = format!("{API_SERVICES}/v1.example.com");
    let poll = async || Some(cluster.get(&api_service).await).filter(|response| response.status == 200);
    let created = cluster.wait_for("the APIService", poll).await.json();
    assert_eq!(created["metadata"]["labels"], json!({"kube-aggregator.kubernetes.io/automanaged": "true"}));
    assert_eq!(
        (&created["spec"]["groupPriorityMinimum"], &created["spec"]["versionPriority"]),
        (&json!(1000), &json!(100))
    );
    cluster.delete(&format!("{crds}/foos.example.com")).await;
    cluster.wait_for("its removal", async || (cluster.get(&api_service).await.status == 404).then_some(())).await;
}
