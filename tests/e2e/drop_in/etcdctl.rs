//! etcdctl against Trireme's store.

use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Output, kubectl, poll, ports, program};

use super::upstream;
use crate::support::{Ending, LONG};

struct Member {
    name: String,
    client: String,
    peer: String,
    directory: tempfile::TempDir,
}

impl Member {
    fn new(n: u8) -> anyhow::Result<Self> {
        let url = || anyhow::Ok(format!("http://127.0.0.1:{}", ports::reserve()?));
        Ok(Self { name: format!("store-{n}"), client: url()?, peer: url()?, directory: tempfile::tempdir()? })
    }

    /// Starts the member. `environment` is what `member add` printed, or empty for the first.
    fn start(&self, environment: &str) -> anyhow::Result<Ending> {
        let mut command = Command::new(program()?.with_file_name("trireme-store"));
        command.arg("--data-dir").arg(self.directory.path().join("data")).arg(format!("--name={}", self.name));
        for (flag, url) in
            [("listen-client", &self.client), ("advertise-client", &self.client), ("listen-peer", &self.peer)]
        {
            command.arg(format!("--{flag}-urls={url}"));
        }
        let first = format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={1}\nETCD_INITIAL_CLUSTER={0}={1}", self.name, self.peer);
        let settings = if environment.is_empty() { &first } else { environment };
        for (name, value) in settings.lines().filter_map(|line| line.strip_prefix("ETCD_INITIAL_")?.split_once('=')) {
            command.arg(format!("--initial-{}={}", name.to_lowercase().replace('_', "-"), value.trim_matches('"')));
        }
        let process = Ending(command.stdin(Stdio::null()).spawn()?);
        poll::until(&format!("{} to serve", self.name), LONG, || self.ok("get health"))?;
        Ok(process)
    }

    fn etcdctl(&self, line: &str, input: &str) -> anyhow::Result<Output> {
        let mut command = Command::new(upstream("etcdctl")?);
        command.arg(format!("--endpoints={}", self.client)).args(line.split_whitespace());
        kubectl::run(command, input)
    }

    fn ok(&self, line: &str) -> anyhow::Result<String> {
        self.etcdctl(line, "")?.ok().with_context(|| line.to_owned())
    }

    /// The member's row of `member list`: ID, status, name, peer URLs, client URLs and whether it is a learner.
    fn row(&self, via: &Self) -> anyhow::Result<Vec<String>> {
        let list = via.ok("member list")?;
        let row = list.lines().find(|line| line.contains(&self.peer)).with_context(|| list.clone())?;
        Ok(row.split(", ").map(str::to_owned).collect())
    }
}

#[test]
#[ignore = "ETCDCTL names etcd's client, which is built with Go"]
fn etcdctl_reads_writes_and_maintains_the_data() -> anyhow::Result<()> {
    let member = Member::new(1)?;
    let _process = member.start("")?;
    for line in ["put /a 1", "put /b 2", "put /a 3"] {
        assert_eq!(member.ok(line)?, "OK\n");
    }
    assert_eq!(member.ok("get / --prefix --order=DESCEND")?, "/b\n2\n/a\n3\n");
    assert_eq!(member.ok("get /a --rev=2 --print-value-only")?, "1\n");
    let transaction = member.etcdctl("txn", "value(\"/a\") = \"3\"\n\nput /c yes\n\nput /c no\n\n")?.ok()?;
    ensure!(transaction.starts_with("SUCCESS"), "{transaction}");

    let lease = member.ok("lease grant 2")?;
    member.ok(&format!("put /leased x --lease={}", lease.split(' ').nth(1).context("no lease")?))?;
    poll::until("the lease to expire", LONG, || {
        member.ok("get /leased")?.is_empty().then_some(()).context("it has not")
    })?;

    member.ok("compaction 4")?;
    for line in ["get /a --rev=2", "watch /a --rev=2"] {
        let error = member.etcdctl(line, "")?.stderr;
        ensure!(error.contains("required revision has been compacted"), "{line}: {error}");
    }
    assert_eq!(member.ok("del / --prefix")?, "3\n");
    for line in ["endpoint health", "endpoint status", "endpoint hashkv", "alarm list", "defrag"] {
        member.ok(line)?;
    }
    member.ok(&format!("snapshot save {}", member.directory.path().join("snapshot").display())).map(drop)
}

#[test]
#[ignore = "ETCDCTL names etcd's client, which is built with Go"]
fn etcdctl_grows_one_member_to_three_and_removes_the_first() -> anyhow::Result<()> {
    let [first, second, third] = [Member::new(1)?, Member::new(2)?, Member::new(3)?];
    let _first = first.start("")?;
    first.ok("put key value")?;

    let added = first.ok(&format!("member add store-2 --learner --peer-urls={}", second.peer))?;
    let promote = format!("member promote {}", second.row(&first)?[0]);
    let early = first.etcdctl(&promote, "")?.stderr;
    ensure!(early.contains("can only promote a learner member which is in sync with leader"), "{early}");
    let duplicate = first.etcdctl(&format!("member add again --peer-urls={}", first.peer), "")?.stderr;
    ensure!(duplicate.contains("Peer URLs already exists"), "{duplicate}");
    first.ok("put key value")?;
    let _second = second.start(&added)?;
    poll::until("the learner to catch up", LONG, || first.ok(&promote))?;

    let add = format!("member add store-3 --peer-urls={}", third.peer);
    let _third = third.start(&poll::until(&add, LONG, || second.ok(&add))?)?;
    poll::until("three voters", LONG, || {
        let status = third.etcdctl("endpoint status -w json", "")?.json()?;
        ensure!(status[0]["Status"]["isLearner"] != true && third.row(&first)?[1] == "started", "{status}");
        Ok(())
    })?;
    let alias = third.peer.replace("127.0.0.1", "localhost");
    first.ok(&format!("member update {} --peer-urls={},{alias}", third.row(&first)?[0], third.peer))?;
    ensure!(first.ok("member list")?.contains(&alias));
    first.ok(&format!("move-leader {}", second.row(&first)?[0]))?;
    let remove = format!("member remove {}", first.row(&second)?[0]);
    poll::until(&remove, LONG, || second.ok(&remove))?;
    assert_eq!(third.ok("member list")?.lines().count(), 2);
    assert_eq!(third.ok("get key --print-value-only")?, "value\n");
    Ok(())
}
