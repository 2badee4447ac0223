//! Panics in the actors of a whole proxy.

use crate::family::Family;
use crate::{Args, nft};
use std::process::Command;
use std::{env, thread};

use clap::Parser as _;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use trireme_service::{Context, actor};
use trireme_testkit::MockApi;
use trireme_testkit::netns::{self, Namespace};
use trireme_testkit::poll::{self, TIMEOUT};

/// The variable that is set for the process that runs only this test.
const IS_ALONE: &str = "TRIREME_TEST_IS_ALONE";

fn add_service(api: &MockApi, number: u16) {
    let spec = json!({
        "type": "LoadBalancer",
        "externalTrafficPolicy": "Local",
        "clusterIP": format!("10.96.0.{number}"),
        "clusterIPs": [format!("10.96.0.{number}"), format!("fd00::{number}")],
        "healthCheckNodePort": 30000 + number,
        "ports": [{"port": 80}],
    });
    api.put("services", json!({"metadata": {"name": format!("web-{number}"), "namespace": "default"}, "spec": spec}));
}

/// Waits until the Service has its rules and its health check in both families.
async fn wait_until_served(number: u16) {
    for host in ["127.0.0.1", "::1"] {
        let check = || async move {
            let mut stream = TcpStream::connect((host, 30000 + number)).await.ok()?;
            stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.ok()?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await.ok()?;
            let rules = nft::list_table(Family::Ipv4, "kube-proxy").await.ok()?;
            (response.contains(&format!("web-{number}")) && rules.contains(&format!("10.96.0.{number}"))).then_some(())
        };
        poll::until_some(&format!("Service {number} is served at {host}"), TIMEOUT, check).await.unwrap();
    }
}

#[test]
fn services_are_served_after_a_panic_in_each_actor() {
    if env::var_os(IS_ALONE).is_some() {
        return crash_each_actor();
    }

    // The actors' threads inherit the network namespace of the test that starts them, and a panic would also reach the
    // actors of other tests. So this test runs in a process of its own.
    let name = thread::current().name().unwrap().to_owned();
    let output =
        Command::new(env::current_exe().unwrap()).args(["--exact", &name]).env(IS_ALONE, "1").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
}

#[tokio::main(flavor = "current_thread")]
async fn crash_each_actor() {
    let namespace = Namespace::new("restarts").unwrap();
    netns::enter(&namespace.path());
    let api = MockApi::start().await.unwrap();
    add_service(&api, 1);
    let kubeconfig = format!("--kubeconfig={}", api.kubeconfig().display());
    let flags = "proxy --hostname-override=node --nodeport-addresses=all --cluster-cidr=10.244.0.0/16,fd00:1::/56";
    let args = Args::parse_from(flags.split(' ').chain([kubeconfig.as_str()]));
    let context = Context::new("proxy", args.common.clone());
    let proxy = tokio::spawn(crate::run::run(args, context.clone()));
    wait_until_served(1).await;

    for (newest, kind) in (2..).zip(["sync scheduler", "proxy sync", "health check listeners", "informer"]) {
        let panics = tokio::time::timeout(TIMEOUT, actor::inject_panics(kind)).await.unwrap();
        assert_ne!(panics, 0, "{kind} is not running");
        add_service(&api, newest);
        for number in (1..=newest).rev() {
            wait_until_served(number).await;
        }
    }

    context.shutdown.cancel();
    proxy.await.unwrap().unwrap();
    poll::until_true("nft monitor exits", || !namespace.has_nft_monitor().unwrap()).await.unwrap();
}
