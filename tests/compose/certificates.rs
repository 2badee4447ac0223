//! Certificate signing requests by users.

use trireme_testkit::poll::{self, TIMEOUT};
use trireme_tests::certificates::User;

use crate::stack::{Stack, docker};

#[test]
fn approved_csrs_are_signed_and_only_workers_have_the_key() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    // A retried test has a new key, and a request's spec is immutable.
    stack.kubectl("delete csr jane --ignore-not-found")?.ok()?;
    let jane = User::new("jane", "team-a")?;
    stack.kubectl_with_stdin("apply -f -", &jane.request("jane", "client auth").to_string())?.ok()?;
    stack.kubectl("certificate approve jane")?.ok()?;
    let directory = tempfile::tempdir()?;
    let identity = poll::until("a certificate", TIMEOUT, || {
        jane.flags(&stack.kubectl("get csr jane -o json")?.json()?, directory.path())
    })?;
    let whoami = stack.kubectl(&format!("{identity} auth whoami -o json"))?.json()?;
    assert_eq!(whoami["status"]["userInfo"]["username"], "jane", "{whoami}");

    let key_holders = docker(&["ps", "--filter=volume=trireme_pki-controllers", "--format={{.Names}}"])?;
    let workers: Vec<String> = stack.containers(&["controllers"])?.into_iter().map(|worker| worker.name).collect();
    assert_eq!(key_holders.lines().collect::<Vec<_>>(), workers);
    Ok(())
}
