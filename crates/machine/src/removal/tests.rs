use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use nix::sched::{CloneFlags, unshare};

use super::*;
use crate::state::StateDir;

const VOLUME: &str = "nodes/1/local-path/pvc-557030a8-d9fe-416d-aa20-fb47af0cc6bc";

/// Runs a script in `directory`. `put` creates files with their parents.
fn sh(directory: &Path, script: &str) -> String {
    let put = r#"put() { for file; do mkdir -p "$(dirname "$file")"; echo precious >"$file"; done; }"#;
    let output = Command::new("sh").args(["-ec", &format!("{put}\n{script}")]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn files(directory: &Path) -> Vec<String> {
    sh(directory, "find . ! -type d -printf '%P\\n' | LC_ALL=C sort").lines().map(str::to_owned).collect()
}

/// Moves this thread into a mount namespace of its own. That needs root, so the caller is in the suite `system`.
fn isolate_mounts() {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    sh("/".as_ref(), "mount --make-rprivate /");
}

#[test]
fn a_users_files_stay_at_any_depth() {
    let directory = tempfile::tempdir().unwrap();
    let state = StateDir::existing(directory.path()).unwrap();
    let own = format!(
        "data/store-1/wal/0000000000000001.wal data/recorder/recorder.db-wal logs/kubelet-2.log.1 pki/kubelet-node-1.key \
         instances/node-1.json {VOLUME}/a/b data/backups/trireme-20270102T121225Z-own.backup ports.json"
    );
    let foreign = [
        "data/backups/trireme-20270102T121225Z-other.backup",
        "data/backups/trireme-20270102T121225Z.backup",
        "data/customers.csv",
        "data/store-1/wal/notes.txt",
        "instances/prod.json",
        "libexec/trireme-dns",
        "loaded-images/app.tar",
        "lock",
        "logs/app.log",
        "logs/dns.log/inner",
        "nodes/1/kubelet/config.json",
        "nodes/1/local-path/pvc-export/rows",
        "nodes/1/manifests/web.yaml",
        "pids/app.json",
        "pki/user-ann.key",
        "postgres/password",
        "resolv.conf",
    ];
    sh(state.root(), &format!("put {own} {}; mkdir data/agent", foreign.join(" ")));
    fs::write(state.data_dir("agent").join("backups.json"), r#"{"series": "own"}"#).unwrap();

    let survey = Survey::of(&Record::cluster(&state)).unwrap();
    assert_eq!(survey.volumes, [state.root().join(VOLUME)]);
    assert_eq!(survey.backups.len(), 1);

    let kept = remove(&Record::cluster(&state)).unwrap();
    assert_eq!(files(state.root()), foreign);
    assert_eq!(kept.len(), foreign.len());
    assert_eq!(kept, survey.kept);
    assert!(Survey::of(&Record::cluster(&state)).unwrap().is_empty());
}

#[test]
fn every_earlier_releases_files_are_known() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures");
    let archives = sh(&fixtures, "ls $PWD/state-*.tar.gz $PWD/named-*.tar.gz");
    assert!(archives.lines().count() >= 5, "{archives}");

    for archive in archives.lines() {
        let directory = tempfile::tempdir().unwrap();
        let found = sh(directory.path(), &format!("tar -xf {archive} --no-same-owner; find . -name instance.json"));
        let state = StateDir::existing(directory.path().join(found.trim()).parent().unwrap()).unwrap();
        fs::remove_file(state.kubeconfig()).unwrap();

        // An archive may have the expected output of commands beside the cluster's files.
        let mut kept = remove(&Record::cluster(&state)).unwrap();
        kept.retain(|kept| {
            let name = kept.path.strip_prefix(state.root()).unwrap().to_str().unwrap();
            name.contains('/') || crate::state::foreign::own_entries().any(|own| own == name)
        });
        let kept = Vec::from_iter(kept.iter().map(|kept| kept.path.file_name().unwrap()));
        // The user of this cluster has supplied keys.
        let expected: &[&str] = if archive.contains("27e3571b") { &["ca.crt", "ca.key", "sa.key"] } else { &[] };
        assert_eq!(kept, expected, "{archive}");
    }
}

#[test]
fn every_reserved_name_has_a_rule() {
    let directory = tempfile::tempdir().unwrap();
    let state = StateDir::existing(directory.path()).unwrap();
    for name in crate::state::foreign::own_entries().filter(|name| *name != "kubeconfig") {
        let path = state.root().join(name);
        if crate::state::foreign::STATE_DIRECTORIES.contains(&name) {
            fs::create_dir(path)
        } else {
            fs::write(path, "")
        }
        .unwrap();
    }

    assert_eq!(remove(&Record::cluster(&state)).unwrap(), []);
}

#[test]
fn links_are_not_followed_even_if_they_appear_after_the_survey() {
    let directory = tempfile::tempdir().unwrap();
    let script = format!(
        "put outside/apiserver.log outside/store-1/member state/{VOLUME}/file state/logs/apiserver.log
         ln -s $PWD/outside state/data; ln -s $PWD/outside state/{VOLUME}/link"
    );
    sh(directory.path(), &script);
    let state = StateDir::existing(&directory.path().join("state")).unwrap();

    let survey = Survey::of(&Record::cluster(&state)).unwrap();
    assert_eq!(survey.kept, [Kept { path: state.root().join("data"), reason: Reason::Link }]);
    sh(directory.path(), "rm -r state/logs; ln -s $PWD/outside state/logs");
    unlink::run(&survey).unwrap_err();

    remove(&Record::cluster(&state)).unwrap();
    assert_eq!(
        files(directory.path()),
        ["outside/apiserver.log", "outside/store-1/member", "state/data", "state/logs"]
    );
}

#[test]
fn bind_mounts_of_directories_and_files_are_not_crossed_even_if_they_appear_after_the_survey() {
    isolate_mounts();
    let directory = tempfile::tempdir().unwrap();
    sh(directory.path(), &format!("put outside/apiserver.log state/{VOLUME}/a/file"));
    let state = StateDir::existing(&directory.path().join("state")).unwrap();
    sh(state.root(), &format!("put logs/apiserver.log ports.json {VOLUME}/own; mkdir {VOLUME}/disk"));
    let survey = Survey::of(&Record::cluster(&state)).unwrap();

    let points = [format!("{VOLUME}/a/file"), format!("{VOLUME}/disk"), "logs".to_owned(), "ports.json".to_owned()];
    let bind = "if [ -d $it ]; then mount --bind ../outside $it; else mount --bind ../outside/apiserver.log $it; fi";
    sh(state.root(), &format!("for it in {}; do {bind}; done", points.join(" ")));
    let mut expected = Vec::from_iter(points.iter().map(|point| state.root().join(point)));
    expected.sort();

    let mut met = unlink::run(&survey).unwrap();
    met.sort();
    met.dedup();
    assert_eq!(met, expected);

    let kept = remove(&Record::cluster(&state)).unwrap();
    let mut reported = Vec::<PathBuf>::from_iter(kept.into_iter().map(|kept| kept.path));
    reported.sort();
    assert_eq!(reported, expected);
    assert_eq!(files(&directory.path().join("outside")), ["apiserver.log"]);
    assert!(!state.root().join(VOLUME).join("own").exists());
    sh(state.root(), &format!("umount {}", points.join(" ")));
}

#[test]
fn a_tree_may_be_deeper_than_any_path_and_the_limit_on_descriptors() {
    let parent = tempfile::tempdir().unwrap();
    let scratch = Scratch::new_in(parent.path(), "deep").unwrap();
    let mut directory = fs::File::open(scratch.path()).unwrap();
    for _ in 0..5000 {
        rustix::fs::mkdirat(&directory, "d", rustix::fs::Mode::RWXU).unwrap();
        let child = rustix::fs::openat(&directory, "d", rustix::fs::OFlags::RDONLY, rustix::fs::Mode::empty());
        directory = child.unwrap().into();
    }
    drop(directory);

    drop(scratch);
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
}

#[test]
fn only_entries_that_are_newer_than_their_record_go() {
    let directory = tempfile::tempdir().unwrap();
    sh(directory.path(), "put lost+found/1 lock");
    let record = Record::new_entries(directory.path()).unwrap();
    sh(directory.path(), "put pki/ca.key options; ln -s lost+found link");

    remove(&record).unwrap();
    assert_eq!(files(directory.path()), ["lock", "lost+found/1"]);
}

#[test]
fn supplied_keys_stay_and_generated_ones_go() {
    let directory = tempfile::tempdir().unwrap();
    let pki = directory.path().join("pki");
    trireme_pki::Pki::open(&pki).unwrap();
    sh(&pki, "find . -type f ! -name 'ca.*' -delete");

    let state = StateDir::open(directory.path()).unwrap();
    trireme_pki::Pki::open(&pki).unwrap();
    remove(&Record::cluster(&state)).unwrap();
    assert_eq!(files(state.root()), ["pki/ca.crt", "pki/ca.key"]);

    // An earlier release kept no record, so only the subject shows that a CA is not the one that it generates.
    trireme_pki::Pki::open(&pki).unwrap();
    sh(&pki, "cp store-ca.crt front-proxy-ca.crt");
    remove(&Record::cluster(&state)).unwrap();
    assert_eq!(files(state.root()), ["pki/front-proxy-ca.crt", "pki/front-proxy-ca.key"]);
}

#[test]
fn the_lint_configuration_repeats_the_workspaces() {
    let own = include_str!("../../clippy.toml");
    for line in include_str!("../../../../clippy.toml").lines() {
        assert!(own.lines().any(|own| own == line), "crates/machine/clippy.toml lacks {line}");
    }

    // They are copies, because a checkout on Windows has no links.
    assert_eq!(include_str!("../../../../cli/clippy.toml"), own);
    assert_eq!(include_str!("../../../lifecycle/clippy.toml"), own);
    assert_eq!(include_str!("../../../../services/agent/clippy.toml"), own);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic = "use the module `removal`"]
fn rm_cannot_be_spawned() {
    crate::binaries::command("/bin/rm");
}
