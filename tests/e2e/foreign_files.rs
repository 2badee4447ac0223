//! Plants a user's files, links, mounts and backups around a cluster, runs the commands that delete, overwrite or unmount
//! anything in a random order, and then deletes the cluster. `TRIREME_SEED` chooses another order and another location.

use std::process::Command;

use anyhow::{Context as _, ensure};
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use crate::{
    host::{hide_directory, sh},
    node_pools::with_node,
    rootless::Host,
    support::debug_binary,
};

/// Runs as root. It lists what it plants in the file `planted`, and gives it to the owner of the state directory.
const PLANT: &str = r#"
    own() { chown -h --reference $S/lock "$@"; }
    parent() { [ -d "$(dirname "$1")" ] || { parent "$(dirname "$1")"; mkdir "$(dirname "$1")"; own "$(dirname "$1")"; }; }
    plant() { parent "$1"; echo precious >"$1"; own "$1"; echo "$1" >>planted; }
    link() { parent "$1"; ln -s "$PWD/$2" "$1"; own "$1"; echo "$1" >>planted; }

    for directory in outside backups occupied tmp/trireme-project $S $S/pki $S/logs $S/data $S/database $S/loaded-images \
        $S/postgres $S/instances $S/pids $S/libexec $S/data/store-1 $S/data/store-1/wal $S/data/backups $S/data/exports/2027 \
        $S/nodes $S/nodes/1 $S/nodes/2 $S/nodes/1/local-path/pvc-orphan $S/nodes/2/local-path $S/nodes/1/kubelet/seccomp \
        $S/nodes/1/containerd $S/nodes/1/pod-logs; do
        plant $directory/notes.txt
    done
    for file in logs/app.log pki/user-ann.key nodes/1/manifests/.draft.yaml data/backups/trireme-20200101T000000Z.backup; do
        plant $S/$file
    done
    for directory in backups $S $S/data $S/nodes/1/local-path $S/nodes/2; do link $directory/link outside; done
    link bin/kubectl-trace outside/notes.txt; link assets/etcd outside/notes.txt
    plant backups/trireme-20200101T000000Z.backup
    plant backups/trireme-20200102T000000Z.backup; cat $FIXTURE >backups/trireme-20200102T000000Z.backup

    # The kubelet binds a volume like this, so a later mount in it has a copy there.
    if [ ! -d $S/rootless ]; then
        mkdir $S/nodes/1/kubelet/pods/$UUID; mount --bind $S/nodes/1/local-path/pvc-orphan $S/nodes/1/kubelet/pods/$UUID
    fi
    for disk in $S/disk $S/nodes/1/local-path/pvc-orphan/disk $S/nodes/1/local-path/disk $S/nodes/2/disk; do
        mkdir $disk; mount -t tmpfs foreign-disk $disk; plant $disk/notes.txt; echo $disk >>mounted
    done

    # These are on the state directory's own filesystem. The last is inside a volume.
    plant sources/main.py; plant $S/bound.txt
    mount --bind sources/main.py $S/bound.txt; echo $S/bound.txt >>mounted
    for point in $S/shared $S/data/shared $VOLUME/shared; do
        parent $point; mkdir $point; mount --bind sources $point; echo $point >>mounted
    done
"#;
const INSPECT: &str = r#"
    for path in $(cat planted); do stat -c '%N %a %u %i' $path; [ -d $path ] || cksum $path; done
    for point in $(cat mounted); do grep -qF " $point " /proc/self/mounts; done
    grep -ho only-copy $S/kubeconfig
"#;
/// Each leaves the cluster running. `t` runs a command on this cluster, and `refused` expects a failure.
const STEPS: [&str; 15] = [
    "t down; up",
    "up --nodes 1; up --nodes 2",
    "up --database-url sqlite",
    "t backup backups --keep 1; sleep 1; t backup backups --keep 1 --volumes",
    "t config set backup.schedule=@daily backup.keep=1 backup.destination=$PWD/backups; t config unset backup.destination",
    "refused t backup outside/notes.txt; refused t dump occupied",
    "refused t restore $FIXTURE; refused $T restore $FIXTURE --state-dir occupied",
    "$T image export images; t image load images/echo.tar; t image load images/echo.tar; t image list
       refused t image remove trireme.local/echo:1; t image prune",
    "$T test checkpoint before; $T test reset before; $T test reset before --discard",
    "TMPDIR=$PWD/tmp $T test server -- true",
    "$T plugins bin; refused $T envtest --dir assets",
    "t rotate-keys; t rotate-keys --finish --force",
    "KUBECONFIG=$PWD/merged t kubeconfig --merge; $T pki --dir outside",
    // A mount inside a volume prevents the deletion, and even the stop.
    "refused t delete --yes; refused $T delete --state-dir occupied --yes; refused t leave; kubectl get namespaces",
    POOL_NODES,
];
/// Stands for [`delete_pool_nodes`], which no command can do.
const POOL_NODES: &str = "pool nodes";
/// A Pod gives the cluster every kind of file that a node has.
const RUN_POD: &str = "$T image export images; t image load images/echo.tar
    kubectl apply -f ../../application.yaml; kubectl rollout status deployment/echo --timeout 160s";
/// The commands that no step runs, by the reason why they cannot harm a user's files.
const HARMLESS: [(&str, &[&str]); 4] = [
    (
        "They write no file, or only temporary ones.",
        &[
            "status",
            "list",
            "config view",
            "why",
            "trace",
            "history",
            "audit",
            "actors",
            "console",
            "mcp",
            "completions",
            "relay",
        ],
    ),
    (
        "They change only the cluster's objects and records.",
        &["token create", "token list", "token delete", "remove", "test advance", "backlog"],
    ),
    ("They use a directory as `test server` does.", &["fork", "test explore", "envtest-companion"]),
    (
        "They start a machine as `up` does, and refuse a directory that is not one. `recover` keeps the previous store.",
        &["agent", "container", "rootless", "join", "node", "recover"],
    ),
];
const FLAGS: &str = "--no-examples --no-console --no-recorder --no-metrics-server --disable cloud-controller \
    --set apiserver.enable-checkpoints=true";
/// The options that select a cluster, and its directory from the project.
const LOCATIONS: [(&str, &str); 3] =
    [("--state-dir state", "state"), ("", ".trireme"), ("--name dev", "../.local/state/trireme/dev")];

#[derive(Clone, Copy, PartialEq, Eq)]
enum User {
    Root,
    Sudo,
    Ordinary,
}

/// A user's project with a cluster.
struct Project {
    host: Host,
    user: User,
    prelude: String,
}

impl Project {
    fn new(user: User, directory: &str) -> anyhow::Result<Self> {
        let host = Host::new(65_536)?;
        hide_directory("/var/lib/trireme-clusters")?;
        let project = host.run("pwd")?.ok()?;
        let project = project.trim();
        sh(&format!("cp {}/fixtures/backup-format-1.backup {project}/../fixture", env!("CARGO_MANIFEST_DIR")))?;

        let prelude = format!(
            r#"cd {project}; S=$(realpath -m {directory}); T=trireme; FIXTURE=../fixture
            UUID=00000000-0000-0000-0000-000000000000; VOLUME=$S/nodes/2/local-path/pvc-$UUID
            export HOME=$(dirname $PWD) PATH=$(realpath ../..):$PATH KUBECONFIG=$S/kubeconfig TRIREME_BACKUP_PASSPHRASE=throwaway
            unset XDG_STATE_HOME SUDO_UID
            t() {{ $T "$@" --state-dir $S; }}
            up() {{ (unset KUBECONFIG; t up {FLAGS} "$@"); }}
            refused() {{ if "$@"; then return 1; fi; }}"#
        );
        Ok(Self { host, user, prelude })
    }

    fn run(&self, script: &str) -> anyhow::Result<String> {
        match self.user {
            User::Root => self.run_as_root(script),
            User::Sudo => self.run_as_root(&format!("export SUDO_UID=$(stat -c %u .)\n{script}")),
            User::Ordinary => self.host.run(&format!("{}\n{script}", self.prelude))?.ok().context(script.to_owned()),
        }
    }

    fn run_as_root(&self, script: &str) -> anyhow::Result<String> {
        sh(&format!("{}\n{script}", self.prelude))
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        let _stopped = self.run("t down");
        let _unmounted = self.run_as_root("umount --lazy $(cat mounted)");
    }
}

/// The directory of a pool's node is deleted with it. Only root can mount a disk there.
fn delete_pool_nodes(project: &Project) -> anyhow::Result<String> {
    if project.user == User::Ordinary {
        return Ok(String::new());
    }
    let state = project.run("printf %s $S")?;
    let mount = "cd $S/nodes/101; mkdir disk; mount -t tmpfs pool-disk disk; touch disk/rows";
    with_node(state.as_ref(), "pooled", || project.run(mount))?;
    with_node(state.as_ref(), "plain", || project.run("touch $S/nodes/101/rows"))?;
    project.run("cd $S/nodes; rm plain-files/rows; cd pooled-disks; test -e disk/rows; umount disk; rmdir disk")
}

fn check(user: User) -> anyhow::Result<()> {
    let seed: u8 = std::env::var("TRIREME_SEED").map_or(Ok(0), |seed| seed.parse())?;
    let (option, directory) = LOCATIONS[(usize::from(seed) + user as usize) % LOCATIONS.len()];
    let project = Project::new(user, directory)?;
    project.run(&format!("unset KUBECONFIG; $T up {option} --nodes 2 {FLAGS}"))?;
    project
        .run("kubectl config set-credentials admin --token only-copy; kubectl config set-context work --user admin")?;
    project.run_as_root(PLANT)?;
    let planted = project.run_as_root(INSPECT)?;

    let mut steps = STEPS;
    steps.shuffle(&mut StdRng::seed_from_u64(seed.into()));
    for step in steps.into_iter().chain([RUN_POD]) {
        let result = if step == POOL_NODES { delete_pool_nodes(&project) } else { project.run(step) };
        result.with_context(|| format!("seed {seed}"))?;
        assert_eq!(project.run_as_root(INSPECT).context(step)?, planted, "seed {seed}, after {step}");
    }

    project.run_as_root("umount $VOLUME/shared; sed -i /pvc-$UUID/d mounted")?;
    let output = project.run(&format!("unset KUBECONFIG; $T delete {option} --yes 2>&1"))?;
    assert_eq!(project.run_as_root(INSPECT)?, planted, "seed {seed}, after {output}");
    ensure!(output.contains("the data of 2 volumes") && output.contains("Its directory stays"), "{output}");

    // Nothing else is left. The `.gitignore` still protects the user's credentials.
    let left =
        project.run_as_root("find $S -name shared -prune -o ! -type d -print | grep -vxFf planted | LC_ALL=C sort")?;
    assert_eq!(left, project.run_as_root("echo $S/.gitignore; echo $S/kubeconfig")?, "seed {seed}");
    assert_eq!(project.run("kubectl config get-contexts -o name; $T list -o json")?, "work\n[]\n");
    Ok(())
}

#[test]
fn no_command_touches_what_is_not_its_own() -> anyhow::Result<()> {
    check(User::Root)
}

#[test]
fn nor_does_any_under_sudo() -> anyhow::Result<()> {
    check(User::Sudo)
}

#[test]
fn nor_does_any_without_root() -> anyhow::Result<()> {
    check(User::Ordinary)
}

#[test]
fn a_projects_next_cluster_starts_beside_the_contexts_that_delete_has_kept() -> anyhow::Result<()> {
    let project = Project::new(User::Sudo, ".trireme")?;
    let up = "$T up --only store,apiserver";
    project.run(up)?;
    project.run("kubectl config set-credentials admin --token only-copy")?;

    let refusal = project.run("t down; refused t backup file 2>&1")?;
    assert!(refusal.contains("the cluster is stopped") && !refusal.contains("--allow-stale"), "{refusal}");
    let output = project.run("$T delete --yes 2>&1")?;
    assert!(output.contains("kubeconfig, with the user admin"), "{output}");
    assert!(project.run("refused $T delete --yes 2>&1")?.contains("there is no cluster"));

    project.run(&format!("{up}; kubectl get namespaces; grep only-copy .trireme/kubeconfig"))?;
    project.run(
        "kubectl config delete-user admin; $T delete --state-dir .trireme/ --yes; test ! -e $S; test ! -L .trireme",
    )?;
    Ok(())
}

#[test]
fn every_command_is_run_or_declared_harmless() -> anyhow::Result<()> {
    let listing = String::from_utf8(Command::new(debug_binary()?).env("TRIREME_LIST_FLAGS", "1").output()?.stdout)?;
    let all = listing.lines().filter_map(|line| line.strip_prefix("trireme ")?.split_once(": requires ["));
    let all = Vec::from_iter(all.map(|(command, _)| command));
    let mut commands = all.clone();
    commands.retain(|command| !all.iter().any(|other| other.starts_with(&format!("{command} "))));
    assert!(commands.contains(&"delete") && commands.contains(&"image load"), "{commands:?}");

    let scripts = format!(" t up {}", STEPS.join(" ").replace("$T", "t").replace([';', '\n'], " "));
    let harmless = Vec::from_iter(HARMLESS.iter().flat_map(|(_, commands)| commands.iter().copied()));
    for command in &harmless {
        assert!(commands.contains(command), "`trireme {command}` is gone");
    }
    for command in commands {
        let is_run = scripts.contains(&format!(" t {command} "));
        assert!(is_run != harmless.contains(&command), "add `trireme {command}` to either STEPS or HARMLESS");
    }
    Ok(())
}
