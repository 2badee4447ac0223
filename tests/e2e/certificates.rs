//! A user requests a certificate and, after approval, authenticates with it.

use anyhow::bail;
use serde_json::json;
use trireme_testkit::{Cluster, Options};
use trireme_tests::certificates::User;

use crate::support::{condition_status, wait_for};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

#[test]
fn an_approved_csr_yields_a_working_client_certificate() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    let jane = User::new("jane", "team-a")?;
    let request_certificate = |name: &str, usage: &str| {
        cluster.apply(&jane.request(name, usage).to_string())?;
        cluster.kubectl(&format!("certificate approve {name}"))?.ok()
    };

    request_certificate("jane", "client auth")?;
    let directory = tempfile::tempdir()?;
    let identity = wait_for(&cluster, "a certificate", |api| {
        jane.flags(&api.get(&format!("{REQUESTS}/jane"))?, directory.path())
    })?;
    let whoami = cluster.kubectl(&format!("{identity} auth whoami -o json"))?.json()?;
    assert_eq!(whoami["status"]["userInfo"]["username"], "jane", "{whoami}");
    assert_eq!(whoami["status"]["userInfo"]["groups"], json!(["team-a", "system:authenticated"]), "{whoami}");

    request_certificate("server", "server auth")?;
    wait_for(&cluster, "the CSR to fail", |api| {
        let request = api.get(&format!("{REQUESTS}/server"))?;
        if condition_status(&request, "Failed") != "True" {
            bail!("{}", request["status"]);
        }
        Ok(())
    })
}
