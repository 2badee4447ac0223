//! `up --ingress`, and the script of the Compose profile, with real Traefik.

use std::{path::PathBuf, process::Command};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, installed, poll};

use super::{curl, run, stand_in, up};
use crate::support::{LONG_TIMEOUT, WEB, without_add_ons};

const ROUTE: &str = include_str!("../../../examples/traefik/gateway-api/route.yaml");
const INSTALL_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/src/up/addons/ingress/install.sh");

#[test]
fn traefik_serves_an_ingress_and_an_http_route() -> anyhow::Result<()> {
    let images = stand_in::traefik()?;
    let arguments = format!("--images={} --ingress", images.path().display());
    let cluster = Cluster::up(without_add_ons(&format!("{arguments} --gateway-api-crds={}", crds().display())))?;
    check_routing(&cluster)?;

    // The cluster has the CRDs now, so nothing is downloaded.
    up(&cluster, &arguments)?.ok()?;
    let output = up(&cluster, "")?;
    ensure!(output.code == 0 && output.stderr.contains("stays installed"), "{output:?}");
    cluster.kubectl("get deployment/traefik gateway/traefik --namespace=traefik")?.ok()?;

    cluster.kubectl("delete deployment traefik --namespace=traefik")?.ok()?;
    cluster.kubectl("create deployment traefik --namespace=traefik --image=other --replicas=0")?.ok()?;
    ensure!(up(&cluster, &arguments)?.stderr.contains("from another source"));
    ensure!(format!("{:#}", install_by_script(&cluster).unwrap_err()).contains("from another source"));
    Ok(())
}

#[test]
fn the_compose_profiles_script_installs_the_same() -> anyhow::Result<()> {
    let images = stand_in::traefik()?;
    let cluster = Cluster::up(without_add_ons(&format!("--images={}", images.path().display())))?;
    install_by_script(&cluster)?;
    check_routing(&cluster)?;
    install_by_script(&cluster).map(drop)
}

fn crds() -> PathBuf {
    installed("tools/gateway-api-v1.5.1")
}

fn install_by_script(cluster: &Cluster) -> anyhow::Result<String> {
    let path = format!("{}:{}", installed("bin").display(), std::env::var("PATH")?);
    let mut script = Command::new("sh");
    script.arg(INSTALL_SCRIPT).arg(crds()).env("PATH", path);
    run(script.env("KUBECONFIG", cluster.kubeconfig()).env("HOME", cluster.state()))
}

fn check_routing(cluster: &Cluster) -> anyhow::Result<()> {
    let wait_for_field = |object: &str, field: &str| {
        poll::until(&format!("{field} of {object}"), LONG_TIMEOUT, || {
            let value = cluster.kubectl(&format!("get {object} --output=jsonpath={{{field}}}"))?.ok()?;
            Some(value).filter(|value| !value.is_empty()).context("empty")
        })
    };
    cluster.apply(WEB)?;
    cluster.apply(ROUTE)?;
    // Without a class.
    cluster.kubectl("create ingress web --rule=ingress.localhost/*=web:80")?.ok()?;
    assert_eq!(wait_for_field("ingress/web", ".spec.ingressClassName")?, "traefik");
    let address = wait_for_field("ingress/web", ".status.loadBalancer.ingress[0].ip")?;
    assert_eq!(wait_for_field("gateway/traefik --namespace=traefik", ".status.addresses[0].value")?, address);
    let accepted = r#".status.parents[0].conditions[?(@.type=="Accepted")].status"#;
    assert_eq!(wait_for_field("httproute/web", accepted)?, "True");

    let get = |scheme: &str, host: &str| {
        curl(&["--insecure", "--header", &format!("Host: {host}"), &format!("{scheme}://{address}/")])
    };
    for (scheme, host) in [("http", "ingress.localhost"), ("https", "ingress.localhost"), ("http", "web.localhost")] {
        let page = poll::until(host, LONG_TIMEOUT, || get(scheme, host))?;
        ensure!(page.contains("pod: web-") && page.contains(&format!("X-Forwarded-Proto: {scheme}\n")), "{page}");
    }
    ensure!(get("http", "other.localhost").unwrap_err().to_string().contains("404"));
    let log = cluster.kubectl("logs deployment/traefik --namespace=traefik")?.ok()?;
    ensure!(!log.contains("forbidden"), "{log}");
    Ok(())
}
