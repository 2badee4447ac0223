//! Termination messages.

use crate::cri::state::{ContainerState, PodState, Stage};
use crate::logs;
use std::io::{Error, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The size limit of a message, in bytes.
const MAX_MESSAGE_BYTES: u64 = 4096;
/// The limits of a message that is taken from the log.
const MAX_LOG_BYTES: usize = 2048;
const MAX_LOG_LINES: usize = 80;

/// Adds to each exited container its termination message or the end of its log. Blocks.
pub(crate) fn add_messages(state: &mut PodState, pod_dir: &Path) {
    for run in state.containers.iter_mut().filter(|run| run.stage == Stage::Exited) {
        if let Some(contents) = termination_message(run, pod_dir).filter(|contents| !contents.is_empty()) {
            if !run.message.is_empty() {
                run.message.push_str(": ");
            }
            run.message.push_str(&contents);
        }
    }
}

/// The directory of a container's termination message files.
pub(crate) fn directory(pod_dir: &Path, container: &str) -> PathBuf {
    pod_dir.join("containers").join(container)
}

/// The file that the kubelet created for a container. A volume that the Pod mounts at that path does not count: it
/// could be any file of the node, or block its reader.
pub(crate) fn file(pod_dir: &Path, run: &ContainerState) -> Option<PathBuf> {
    let container_dir = directory(pod_dir, &run.name);
    // The root directory may have had another path when the container was created.
    let relative_dir = container_dir.strip_prefix(pod_dir.parent()?.parent()?).ok()?;
    // The kubelet's own mounts come last.
    let file = run.mounts.iter().rev().map(|(_, file)| Path::new(file));
    let mut managed_files = file.filter(|file| file.parent().is_some_and(|parent| parent.ends_with(relative_dir)));
    managed_files.find_map(|file| Some(container_dir.join(file.file_name()?)))
}

fn termination_message(run: &ContainerState, pod_dir: &Path) -> Option<String> {
    let path = run.annotated.termination_message_path.as_str();
    let from_logs = run.annotated.termination_message_policy == "FallbackToLogsOnError"
        && run.exit_code != 0
        && run.reason != "ContainerCannotRun";
    if let Some(file) = file(pod_dir, run).filter(|_| !path.is_empty()) {
        match read(&file) {
            Ok(contents) if !contents.is_empty() => return Some(contents),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Some(format!("Error on reading termination log {path}: {error}"));
            }
            _ => {}
        }
    }
    from_logs.then(|| logs::last_lines(Path::new(&run.log_path), MAX_LOG_LINES, MAX_LOG_BYTES))
}

/// Reads the end of the file.
fn read(path: &Path) -> std::io::Result<String> {
    let flags = nix::fcntl::OFlag::O_NONBLOCK | nix::fcntl::OFlag::O_NOFOLLOW;
    let mut file = std::fs::OpenOptions::new().read(true).custom_flags(flags.bits()).open(path)?;
    let meta = file.metadata()?;
    if !meta.is_file() {
        return Err(Error::other("not a regular file"));
    }
    file.seek(SeekFrom::Start(meta.len().saturating_sub(MAX_MESSAGE_BYTES)))?;
    let mut contents = Vec::new();
    file.take(MAX_MESSAGE_BYTES).read_to_end(&mut contents)?;
    Ok(String::from_utf8_lossy(&contents).into_owned())
}

/// A Pod state with one failed container.
#[cfg(test)]
pub(crate) fn failed_pod_state(mounts: &[&Path]) -> PodState {
    let container_path = "/dev/termination-log";
    let run = ContainerState {
        id: "i".into(),
        name: "c".into(),
        sandbox_id: "s".into(),
        stage: Stage::Exited,
        created_at: 1,
        started_at: 1,
        finished_at: 2,
        exit_code: 1,
        reason: "Error".into(),
        message: String::new(),
        image: String::new(),
        image_ref: String::new(),
        log_path: String::new(),
        annotated: crate::cri::names::ContainerAnnotations {
            termination_message_path: container_path.into(),
            ..crate::cri::names::ContainerAnnotations::default()
        },
        mounts: mounts.iter().map(|file| (container_path.to_owned(), file.to_string_lossy().into_owned())).collect(),
        ..Default::default()
    };
    PodState { sandboxes: Vec::new(), containers: vec![run] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn message(mounts: &[&Path], pod_dir: &Path) -> String {
        let (mut state, pod_dir) = (failed_pod_state(mounts), pod_dir.to_owned());
        let (tx, rx) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            add_messages(&mut state, &pod_dir);
            tx.send(state.containers[0].message.clone()).unwrap();
        });
        rx.recv_timeout(std::time::Duration::from_secs(20)).expect("reading a FIFO must not block")
    }

    #[test]
    fn only_the_kubelets_own_file_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let pod_dir = dir.path().join("pods/u");
        let container_dir = directory(&pod_dir, "c");
        fs::create_dir_all(&container_dir).unwrap();
        let (pipe, secret, message_file) =
            (dir.path().join("pipe"), dir.path().join("secret"), container_dir.join("1234"));
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::write(&secret, "of the node").unwrap();
        fs::write(&message_file, "why").unwrap();
        assert_eq!(message(&[&pipe], &pod_dir), "");
        assert_eq!(message(&[&secret], &pod_dir), "");
        assert_eq!(message(&[&pipe, &secret, &message_file], &pod_dir), "why");
        // The mount was recorded before the root directory's path was canonicalized.
        assert_eq!(message(&[Path::new("/var/lib/kubelet/pods/u/containers/c/1234")], &pod_dir), "why");
        assert_eq!(message(&[Path::new("/var/lib/kubelet/pods/u/containers/c/..")], &pod_dir), "");
        fs::write(&message_file, "x".repeat(5000) + "the end").unwrap();
        let truncated = message(&[&message_file], &pod_dir);
        assert!(truncated.len() == 4096 && truncated.ends_with("the end"), "as upstream, the end is kept");
        fs::remove_file(&message_file).unwrap();
        nix::unistd::mkfifo(&message_file, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let reported = message(&[&message_file], &pod_dir);
        assert_eq!(reported, "Error on reading termination log /dev/termination-log: not a regular file");
        fs::remove_file(&message_file).unwrap();
        std::os::unix::fs::symlink(&secret, &message_file).unwrap();
        assert!(!message(&[&message_file], &pod_dir).contains("of the node"));
    }
}
