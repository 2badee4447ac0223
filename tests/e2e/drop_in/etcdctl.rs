//! etcdctl against Trireme's store.

use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Output, kubectl, poll, ports, trireme_binary};

use super::upstream_binary;
use crate::support::{KillOnDrop, LONG_TIMEOUT};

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
    fn start(&self, environment: &str) -> anyhow::Result<KillOnDrop> {
        let mut command = Command::new(trireme_binary()?.with_file_name("trireme-store"));
        command.arg("--data-dir").arg(self.directory.path().join("data")).arg(format!("--name={}", self.name));
        for (flag, url) in
            [("listen-client", &self.client), ("advertise-client", &self.client), ("listen-peer", &self.peer)]
        {
            command.arg(format!("--{flag}-urls={url}"));
        }
        let bootstrap =
            format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={1}\nETCD_INITIAL_CLUSTER={0}={1}", self.name, self.peer);
        let settings = if environment.is_empty() { &bootstrap } else { environment };
        for (name, value) in settings.lines().filter_map(|line| line.strip_prefix("ETCD_INITIAL_")?.split_once('=')) {
            command.arg(format!("--initial-{}={}", name.to_lowercase().replace('_', "-"), value.trim_matches('"')));
        }
        let process = KillOnDrop(command.stdin(Stdio::null()).spawn()?);
        poll::until(&format!("{} to serve", self.name), LONG_TIMEOUT, || self.run("get health"))?;
        Ok(process)
    }

    fn etcdctl(&self, args: &str, input: &str) -> anyhow::Result<Output> {
        let mut command = Command::new(upstream_binary("etcdctl")?);
        command.arg(format!("--endpoints={}", self.client)).args(args.split_whitespace());
        kubectl::run(command, input)
    }

    fn run(&self, args: &str) -> anyhow::Result<String> {
        self.etcdctl(args, "")?.ok().with_context(|| args.to_owned())
    }

    /// The member's row of `member list`: ID, status, name, peer URLs, client URLs and whether it is a learner.
    fn row(&self, via: &Self) -> anyhow::Result<Vec<String>> {
        let list = via.run("member list")?;
        let row = list.lines().find(|line| line.contains(&self.peer)).with_context(|| list.clone())?;
        Ok(row.split(", ").map(str::to_owned).collect())
    }
}

#[test]
#[ignore = "needs etcdctl in ETCDCTL; run `cargo xtask drop-in`"]
fn etcdctl_reads_writes_and_maintains_the_data() -> anyhow::Result<()> {
    let member = Member::new(1)?;
    let _process = member.start("")?;
    for args in ["put /a 1", "put /b 2", "put /a 3"] {
        assert_eq!(member.run(args)?, "OK\n");
    }
    assert_eq!(member.run("get / --prefix --order=DESCEND")?, "/b\n2\n/a\n3\n");
    assert_eq!(member.run("get /a --rev=2 --print-value-only")?, "1\n");
    let transaction = member.etcdctl("txn", "value(\"/a\") = \"3\"\n\nput /c yes\n\nput /c no\n\n")?.ok()?;
    ensure!(transaction.starts_with("SUCCESS"), "{transaction}");

    let lease = member.run("lease grant 2")?;
    member.run(&format!("put /leased x --lease={}", lease.split(' ').nth(1).context("no lease")?))?;
    poll::until("the lease to expire", LONG_TIMEOUT, || {
        member.run("get /leased")?.is_empty().then_some(()).context("the key still exists")
    })?;

    member.run("compaction 4")?;
    for args in ["get /a --rev=2", "watch /a --rev=2"] {
        let error = member.etcdctl(args, "")?.stderr;
        ensure!(error.contains("required revision has been compacted"), "{args}: {error}");
    }
    assert_eq!(member.run("del / --prefix")?, "3\n");
    for args in ["endpoint health", "endpoint status", "endpoint hashkv", "alarm list", "defrag"] {
        member.run(args)?;
    }
    member.run(&format!("snapshot save {}", member.directory.path().join("snapshot").display())).map(drop)
}

#[test]
#[ignore = "needs etcdctl in ETCDCTL; run `cargo xtask drop-in`"]
fn etcdctl_grows_one_member_to_three_and_removes_the_first() -> anyhow::Result<()> {
    let [first, second, third] = [Member::new(1)?, Member::new(2)?, Member::new(3)?];
    let _first = first.start("")?;
    first.run("put key value")?;

    let added = first.run(&format!("member add store-2 --learner --peer-urls={}", second.peer))?;
    let promote = format!("member promote {}", second.row(&first)?[0]);
    let premature = first.etcdctl(&promote, "")?.stderr;
    ensure!(premature.contains("can only promote a learner member which is in sync with leader"), "{premature}");
    let duplicate = first.etcdctl(&format!("member add again --peer-urls={}", first.peer), "")?.stderr;
    ensure!(duplicate.contains("Peer URLs already exists"), "{duplicate}");
    first.run("put key value")?;
    let _second = second.start(&added)?;
    poll::until("the learner to catch up", LONG_TIMEOUT, || first.run(&promote))?;

    let add = format!("member add store-3 --peer-urls={}", third.peer);
    let _third = third.start(&poll::until(&add, LONG_TIMEOUT, || second.run(&add))?)?;
    poll::until("three voters", LONG_TIMEOUT, || {
        let status = third.etcdctl("endpoint status -w json", "")?.json()?;
        ensure!(status[0]["Status"]["isLearner"] != true && third.row(&first)?[1] == "started", "{status}");
        Ok(())
    })?;
    let alias = third.peer.replace("127.0.0.1", "localhost");
    first.run(&format!("member update {} --peer-urls={},{alias}", third.row(&first)?[0], third.peer))?;
    ensure!(first.run("member list")?.contains(&alias));
    first.run(&format!("move-leader {}", second.row(&first)?[0]))?;
    let remove = format!("member remove {}", first.row(&second)?[0]);
    poll::until(&remove, LONG_TIMEOUT, || second.run(&remove))?;
    assert_eq!(third.run("member list")?.lines().count(), 2);
    assert_eq!(third.run("get key --print-value-only")?, "value\n");
    Ok(())
}
