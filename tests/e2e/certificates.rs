//! A user requests a certificate and, after approval, authenticates with it.

use anyhow::bail;
use serde_json::json;
use trireme_testkit::{Cluster, Options, poll};
use trireme_tests::certificates::User;

use crate::support::{LONG, condition};

#[test]
fn who_is_approved_gets_a_certificate_that_opens_the_door() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    let jane = User::new("jane", "team-a")?;
    let request_certificate = |name: &str, usage: &str| {
        cluster.apply(&jane.request(name, usage).to_string())?;
        cluster.kubectl(&format!("certificate approve {name}"))?.ok()
    };

    request_certificate("jane", "client auth")?;
    let directory = tempfile::tempdir()?;
    let identity = poll::until("a certificate", LONG, || {
        jane.flags(&cluster.kubectl("get csr jane -o json")?.json()?, directory.path())
    })?;
    let who = cluster.kubectl(&format!("{identity} auth whoami -o json"))?.json()?;
    assert_eq!(who["status"]["userInfo"]["username"], "jane", "{who}");
    assert_eq!(who["status"]["userInfo"]["groups"], json!(["team-a", "system:authenticated"]), "{who}");

    request_certificate("server", "server auth")?;
    poll::until("a refusal", LONG, || {
        let request = cluster.kubectl("get csr server -o json")?.json()?;
        if condition(&request, "Failed") != "True" {
            bail!("{}", request["status"]);
        }
        Ok(())
    })
}
