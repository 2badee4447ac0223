//! DNS resolution from Pods.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use trireme_testkit::{Cluster, Options, poll};

use crate::containers;
use crate::support::{LONG, WEB, items, ready_pods};

/// The SRV record type.
const SRV: u16 = 33;
/// The response code for a name that does not exist.
const NXDOMAIN: u8 = 3;

/// A headless Service for the same Pods.
const HEADLESS: &str = r"
apiVersion: v1
kind: Service
metadata: {name: pods}
spec:
  clusterIP: None
  selector: {app: web}
  ports: [{name: http, port: 8080}]
";

#[test]
fn pods_resolve_names_also_while_the_api_server_is_away() -> anyhow::Result<()> {
    let outside = resolver()?;
    let cluster = Cluster::up(Options::new(&format!("--set dns.upstream={outside}")))?;
    cluster.apply(WEB)?;
    cluster.apply(HEADLESS)?;
    let pods = ready_pods(&cluster, "app=web", 2)?;
    let service = cluster.kubectl("get service web -o json")?.json()?;
    let address = text(&service["spec"]["clusterIP"]).to_owned();
    let mut each: Vec<Ipv4Addr> = pods.iter().filter_map(|pod| pod["status"]["podIP"].as_str()?.parse().ok()).collect();
    each.sort();
    let each: Vec<String> = each.iter().map(ToString::to_string).collect();

    let slice = cluster.kubectl("get endpointslice -n kube-system kube-dns-host -o json")?.json()?;
    let server = format!("{}:{}", text(&slice["endpoints"][0]["addresses"][0]), slice["ports"][0]["port"]);
    let container = containers::id(&pods[0])?;
    let check = |when: &str| {
        for (name, wanted) in [
            ("web", vec![address.clone()]),
            ("web.default.svc.cluster.local", vec![address.clone()]),
            ("pods", each.clone()),
            ("www.example.com", vec!["192.0.2.53".to_owned()]),
        ] {
            poll::until(&format!("{name} is resolved {when}"), LONG, || {
                // Not `kubectl exec`, which needs the API server.
                let exec = ["tasks", "exec", "--exec-id", "resolve", &container, "/echo", "resolve", name];
                let output = containers::ctr(&cluster, 1, &exec)?;
                ensure!(output.lines().eq(wanted.iter().map(String::as_str)), "{output:?}, not {wanted:?}");
                Ok(())
            })?;
        }
        poll::until(&format!("the SRV record has the port {when}"), LONG, || {
            let srv = query(&server, "_http._tcp.web.default.svc.cluster.local", SRV)?;
            // The port and target, which follow the priority and weight.
            let wanted = [&80_u16.to_be_bytes()[..], &wire("web.default.svc.cluster.local")].concat();
            ensure!(srv.windows(wanted.len()).any(|part| part == wanted), "{}", String::from_utf8_lossy(&srv));
            Ok(())
        })
    };
    check("at first")?;
    wait_for_revision(&cluster, service["metadata"]["resourceVersion"].as_str().context("resourceVersion")?.parse()?)?;
    cluster.kill("apiserver")?;
    check("without an API server")
}

/// Waits until the proxy and DNS report that they have applied the revision.
fn wait_for_revision(cluster: &Cluster, revision: i64) -> anyhow::Result<()> {
    for (role, name) in [("proxy", "trireme-proxy-node-1"), ("dns", "trireme-dns-host")] {
        poll::until(&format!("{role} reports revision {revision}"), LONG, || {
            let leases = items(cluster, &format!("get leases -n kube-system -l trireme.dev/lease={role} -o json"))?;
            let [lease] = leases.as_slice() else { bail!("{} leases", leases.len()) };
            ensure!(lease["metadata"]["name"] == name, "{}", lease["metadata"]["name"]);
            let synced = lease["metadata"]["annotations"]["trireme.dev/synced-revision"].as_str().context("none")?;
            ensure!(synced.parse::<i64>()? >= revision, "{synced}");
            Ok(())
        })?;
    }
    Ok(())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A name in wire format (RFC 1035, 3.1).
fn wire(name: &str) -> Vec<u8> {
    let labels = name.split('.').flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat());
    labels.chain([0]).collect()
}

/// Queries the cluster's DNS server and returns the raw response.
fn query(server: &str, name: &str, kind: u16) -> anyhow::Result<Vec<u8>> {
    // An id, recursion desired, one question; its type and the class IN.
    let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    let question = [&head[..], &wire(name), &kind.to_be_bytes(), &[0, 1]].concat();
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    socket.connect(server)?;
    socket.send(&question)?;
    let mut response = vec![0; 1500];
    let length = socket.recv(&mut response)?;
    response.truncate(length);
    Ok(response)
}

/// A resolver on loopback that knows one name.
fn resolver() -> anyhow::Result<SocketAddr> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let address = socket.local_addr()?;
    let known = wire("www.example.com");
    std::thread::spawn(move || -> anyhow::Result<()> {
        let mut buffer = [0; 1500];
        loop {
            let (_, from) = socket.recv_from(&mut buffer)?;
            let name = buffer[12..].split_inclusive(|byte| *byte == 0).next().context("no name")?;
            let is_known = name.to_ascii_lowercase() == known;
            let kind = &buffer[12 + name.len()..][..2];
            let question = &buffer[12..12 + name.len() + 4];
            // A pointer to the question's name, type A, class IN, a TTL of 60 s, and four bytes of data.
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 53];
            let record = if is_known && kind == [0, 1] { &record[..] } else { &[] };
            let (code, count) = (if is_known { 0 } else { NXDOMAIN }, u8::from(!record.is_empty()));
            let head = [buffer[0], buffer[1], 0x81, 0x80 | code, 0, 1, 0, count, 0, 0, 0, 0];
            socket.send_to(&[&head[..], question, record].concat(), from)?;
        }
    });
    Ok(address)
}
