//! Plants a user's files, links, mounts and backups around a cluster, and runs the commands that delete, overwrite or
//! unmount anything in a random order. `TRIREME_SEED` chooses another order.

use anyhow::Context as _;
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use trireme_testkit::{Cluster, trireme_binary};

use crate::{
    host::{isolate, sh},
    support::without_add_ons,
};

/// Lists what it plants in the file `planted`.
const PLANT: &str = r#"
    plant() { mkdir -p "$(dirname "$1")"; echo precious >"$1"; echo "$1" >>planted; }
    link() { mkdir -p "$(dirname "$1")"; ln -s "$PWD/$2" "$1"; echo "$1" >>planted; }
    for directory in outside backups occupied tmp/trireme-project $S $S/pki $S/logs $S/data $S/database $S/loaded-images \
        $S/nodes $S/nodes/1 $S/nodes/2 $S/nodes/1/local-path/pvc-orphan $S/nodes/2/local-path; do
        plant $directory/notes.txt
    done
    for directory in backups $S/nodes/1/local-path $S/nodes/2; do link $directory/link outside; done
    # The kubelet binds a volume like this, so a later mount in it has a copy there.
    mkdir $S/nodes/1/kubelet/bound; mount --bind $S/nodes/1/local-path/pvc-orphan $S/nodes/1/kubelet/bound
    for disk in $S/disk $S/nodes/1/local-path/pvc-orphan/disk $S/nodes/1/local-path/disk $S/nodes/2/disk; do
        mkdir $disk; mount -t tmpfs foreign-disk $disk; plant $disk/notes.txt
    done
    link bin/kubectl-trace outside/notes.txt; link assets/etcd outside/notes.txt
    plant backups/trireme-20200101T000000Z.backup
    cp $FIXTURE backups/trireme-20200102T000000Z.backup; echo backups/trireme-20200102T000000Z.backup >>planted
"#;
const INSPECT: &str = r#"
    for path in $(cat planted); do stat -c '%N %a %u %i' $path; [ -d $path ] || cksum $path; done
    grep foreign-disk /proc/self/mounts | grep -v /kubelet/ | sort
"#;
/// Each leaves the cluster running. `t` runs a command on this cluster, and `refused` expects a failure.
const COMMANDS: [&str; 14] = [
    "t down; up",
    "up --nodes 1; up --nodes 2",
    "up --database-url sqlite",
    "t backup backups --keep 1; sleep 1; t backup backups --keep 1 --volumes",
    "t config set backup.schedule=@daily backup.keep=1 backup.destination=$PWD/backups",
    "refused t backup outside/notes.txt",
    "refused t restore $FIXTURE; refused $T restore $FIXTURE --state-dir occupied",
    "refused t dump occupied",
    "t image load $ECHO; t image load $ECHO",
    "$T test checkpoint before; $T test reset before; $T test reset before --discard",
    "TMPDIR=$PWD/tmp $T test server -- true",
    "$T plugins bin; refused $T envtest --dir assets",
    "t rotate-keys; t rotate-keys --finish --force",
    // The directory of a pool's node is deleted with it.
    r#"request() { $S/libexec/trireme-agent --request=$1-node --state-dir $S; }
       echo '{"name": "pooled", "resources": {}}' | request create
       disk=$(ls -d $S/nodes/[0-9]* | sort -V | tail -n 1)/disk; mkdir $disk; mount -t tmpfs pool-disk $disk; touch $disk/rows
       printf pooled | request delete; test -e $S/nodes/pooled-disks/disk/rows"#,
];
const FLAGS: &str = "--set apiserver.enable-checkpoints=true --disable cloud-controller";

#[test]
fn no_command_touches_what_is_not_its_own() -> anyhow::Result<()> {
    isolate()?;
    let seed = std::env::var("TRIREME_SEED").map_or(Ok(0), |seed| seed.parse())?;
    let cluster = Cluster::up(without_add_ons(&format!("--nodes 2 {FLAGS}")))?;
    let prelude = format!(
        r#"S={state}; T={binary}; FIXTURE={tests}/fixtures/backup-format-1.backup; ECHO={echo}; cd $S/..
        export KUBECONFIG=$S/kubeconfig HOME=$PWD TRIREME_BACKUP_PASSPHRASE=throwaway
        t() {{ $T "$@" --state-dir $S; }}
        up() {{ t up --no-examples --no-console --no-recorder --no-metrics-server {FLAGS} "$@"; }}
        refused() {{ if "$@"; then return 1; fi; }}"#,
        state = cluster.state().display(),
        binary = trireme_binary()?.display(),
        tests = env!("CARGO_MANIFEST_DIR"),
        echo = trireme_binary()?.with_file_name("../images/echo.tar").display(),
    );
    let run = |script: &str| sh(&format!("{prelude}\n{script}")).with_context(|| format!("seed {seed}"));
    run(PLANT)?;
    let planted = run(INSPECT)?;
    let mut commands = COMMANDS;
    commands.shuffle(&mut StdRng::seed_from_u64(seed));
    for command in commands.into_iter().chain(["t down"]) {
        run(command)?;
        assert_eq!(run(INSPECT).context(command)?, planted, "seed {seed}, after {command}");
    }
    run("umount $(awk '/^(foreign|pool)-disk / {print $2}' /proc/self/mounts)").map(drop)
}
