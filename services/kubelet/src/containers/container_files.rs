//! A container's files on the node: its log, the link for log collectors, and its termination message.
//!
//! They are removed with the container. Otherwise a Pod that keeps restarting would fill the disk.

use crate::cri::state::ContainerState;
use crate::host_paths::HostPaths;
use crate::log_rotation;
use crate::model::view;
use crate::pod::spec::termination;
use k8s_openapi::api::core::v1::Pod;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The maximum length of a file name.
const MAX_NAME_LENGTH: usize = 255;
const SUFFIX: &str = ".log";

/// Links a log into the directory where log collectors look.
pub(crate) fn link_log(links: &Path, pod: &Pod, container: &str, id: &str, log: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(links)?;
    match std::os::unix::fs::symlink(log, link_path(links, pod, container, id)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

fn link_path(links: &Path, pod: &Pod, container: &str, id: &str) -> PathBuf {
    let mut name = format!("{}_{}_{container}-{id}", view::name(pod), view::namespace(pod));
    name.truncate(name.floor_char_boundary(MAX_NAME_LENGTH - SUFFIX.len()));
    links.join(name + SUFFIX)
}

/// The directories that hold a container's files.
pub(crate) struct Directories<'a> {
    /// The directory of log links, if there is one.
    pub(crate) links: Option<&'a Path>,
    /// The root of all Pods' logs.
    pub(crate) logs: &'a Path,
    /// The Pod's directory.
    pub(crate) pod: &'a Path,
}

/// All files of one container.
pub(crate) fn list(directories: &Directories<'_>, pod: &Pod, run: &ContainerState) -> Vec<PathBuf> {
    let log = Path::new(&run.log_path);
    let mut files = Vec::new();
    files.extend(directories.links.map(|links| link_path(links, pod, &run.name, &run.id)));
    if log.starts_with(directories.logs) {
        files.extend(log_rotation::rotated_files(log));
        files.push(log.to_owned());
    }
    files.extend(termination::file(directories.pod, run));
    files
}

/// Removes files, and only logs failures.
pub(crate) fn remove(files: &[PathBuf]) {
    for file in files {
        match std::fs::remove_file(file) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::info!(%error, path = %file.display(), "failed to remove container file");
            }
            _ => {}
        }
    }
}

/// The links to the logs of one Pod.
pub(crate) fn pod_log_links(links: &Path, logs: &Path) -> Vec<PathBuf> {
    list_links(links).into_iter().filter(|(_, target)| target.starts_with(logs)).map(|(link, _)| link).collect()
}

/// Creates the directory of links, and removes those of Pods that were deleted while the kubelet was down. Must not run
/// during log rotation, which briefly renames logs.
pub(crate) fn open_links(links: &Path, paths: &HostPaths) {
    if let Err(error) = std::fs::create_dir_all(links) {
        tracing::warn!(%error, path = %links.display(), "failed to create the directory of log links");
    }
    let is_missing =
        |target: &Path| std::fs::metadata(paths.actual(target)).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    remove(
        &list_links(links)
            .into_iter()
            .filter(|(_, target)| is_missing(target))
            .map(|(link, _)| link)
            .collect::<Vec<_>>(),
    );
}

/// All links with their targets.
fn list_links(links: &Path) -> Vec<(PathBuf, PathBuf)> {
    let Ok(entries) = std::fs::read_dir(links) else { return Vec::new() };
    let paths = entries.flatten().map(|entry| entry.path());
    let logs = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.filter_map(|path| Some((path.clone(), std::fs::read_link(path).ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn pod(name: &str) -> Pod {
        serde_json::from_value(serde_json::json!({"metadata": {"name": name, "namespace": "n", "uid": "u"}})).unwrap()
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn files_are_removed_with_their_container() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let directories = Directories { links: Some(&path("links")), logs: &path("logs"), pod: &path("pods/u") };
        for subdir in ["links", "logs/n_a_u/c", "pods/u/containers/c"] {
            fs::create_dir_all(path(subdir)).unwrap();
        }
        let mut run = termination::failed_pod_state(&[]).containers.remove(0);
        for attempt in ["0", "1"] {
            run.id = attempt.into();
            let log = path("logs/n_a_u/c").join(format!("{attempt}.log"));
            let message_file = path("pods/u/containers/c").join(attempt);
            for file in [&log, &message_file, &log.with_extension("log.20260101-000000")] {
                fs::write(file, "x").unwrap();
            }
            link_log(directories.links.unwrap(), &pod("a"), "c", attempt, &log).unwrap();
            run.log_path = log.to_string_lossy().into_owned();
            run.mounts = vec![("/dev/termination-log".into(), message_file.to_string_lossy().into_owned())];
            if attempt == "0" {
                remove(&list(&directories, &pod("a"), &run));
            }
        }
        assert_eq!(names(&path("logs/n_a_u/c")), ["1.log", "1.log.20260101-000000"]);
        assert_eq!(
            (names(&path("pods/u/containers/c")), names(&path("links"))),
            (vec!["1".into()], vec!["a_n_c-1.log".into()])
        );
        // A log outside the Pod log directory does not belong to the kubelet.
        run.log_path = "/var/log/syslog".into();
        assert!(!list(&directories, &pod("a"), &run).contains(&"/var/log/syslog".into()));
    }

    #[test]
    fn links_are_removed_with_their_pod() {
        let dir = tempfile::tempdir().unwrap();
        let links = dir.path().join("containers");
        for name in ["a", "b"] {
            let log = dir.path().join("pods").join(name).join("c/0.log");
            fs::create_dir_all(log.parent().unwrap()).unwrap();
            fs::write(&log, "x").unwrap();
            link_log(&links, &pod(name), "c", "id", &log).unwrap();
            link_log(&links, &pod(name), "c", "id", &log).unwrap();
        }
        assert_eq!(names(&links), ["a_n_c-id.log", "b_n_c-id.log"]);
        assert_eq!(fs::read_to_string(links.join("a_n_c-id.log")).unwrap(), "x");
        remove(&pod_log_links(&links, &dir.path().join("pods/a")));
        assert_eq!(names(&links), ["b_n_c-id.log"]);
        // Another process's file, and a Pod that was removed without the kubelet noticing.
        fs::write(links.join("mine.log"), "").unwrap();
        open_links(&links, &HostPaths::default());
        assert_eq!(names(&links), ["b_n_c-id.log", "mine.log"]);
        fs::remove_dir_all(dir.path().join("pods")).unwrap();
        open_links(&links, &HostPaths::default());
        assert_eq!(names(&links), ["mine.log"]);
    }

    #[test]
    fn link_names_are_truncated_like_upstream() {
        let dir = tempfile::tempdir().unwrap();
        link_log(dir.path(), &pod(&"p".repeat(253)), "c", &"f".repeat(64), Path::new("/log")).unwrap();
        assert_eq!(names(dir.path()), [format!("{}{SUFFIX}", &format!("{}_n_c-", "p".repeat(253))[..251])]);
    }
}
