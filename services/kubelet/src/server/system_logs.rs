//! `/logs/`: the files below the node's `/var/log`.

use std::fmt::Write as _;
use std::io;
use std::path::{Component, Path, PathBuf};

use actix_web::HttpResponse;
use actix_web::http::header::{self, ContentType};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio_util::io::ReaderStream;
use trireme_service::tasks;

use super::text_response;
use crate::host_paths::HostPaths;

const ROOT: &str = "/var/log";
/// The directories that a node may have elsewhere.
const MOVABLE: [&str; 2] = ["pods", "containers"];
/// What is left needs no escaping in a URL or in HTML.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'/');

#[derive(Debug, PartialEq, Eq)]
enum Entry {
    File(PathBuf),
    /// The names in a directory. Those of directories end with a slash.
    Listing(Vec<String>),
}

/// Serves a file, or lists a directory as Go's file server does.
pub(super) async fn serve(paths: HostPaths, relative: String) -> HttpResponse {
    let respond = async {
        let found = tasks::blocking(move || find(&paths, &relative)).await;
        let mut response = HttpResponse::Ok();
        response.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
        io::Result::Ok(match found.map_err(|error| io::Error::other(error.to_string()))?? {
            Entry::File(path) => {
                let content = ReaderStream::new(tokio::fs::File::open(path).await?);
                response.content_type(ContentType::plaintext()).streaming(content)
            }
            Entry::Listing(names) => {
                let mut page = "<pre>\n".to_owned();
                for name in names.iter().map(|name| utf8_percent_encode(name, ESCAPED)) {
                    let _infallible = writeln!(page, "<a href=\"{name}\">{name}</a>");
                }
                response.content_type(ContentType::html()).body(page + "</pre>\n")
            }
        })
    };
    respond.await.unwrap_or_else(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => text_response(404, "404 page not found\n"),
        io::ErrorKind::PermissionDenied => text_response(403, "403 Forbidden\n"),
        _ => text_response(500, format!("{error}\n")),
    })
}

/// A Pod with a hostPath volume can create links there, so one that leads elsewhere is not followed.
fn find(paths: &HostPaths, relative: &str) -> io::Result<Entry> {
    let actual = |relative: &str| paths.actual(&Path::new(ROOT).join(relative));
    let is_plain = Path::new(relative).components().all(|part| matches!(part, Component::Normal(_)));
    let path = is_plain.then(|| actual(relative)).ok_or(io::ErrorKind::PermissionDenied)?;
    // A container's link names the standard path.
    let target = std::fs::read_link(&path).ok().filter(|target| target.starts_with(ROOT));
    let path = target.map_or(path, |target| paths.actual(&target)).canonicalize()?;
    let mut roots = MOVABLE.into_iter().chain([""]).filter_map(|name| actual(name).canonicalize().ok());
    if !roots.any(|root| path.starts_with(root)) || !(path.is_file() || path.is_dir()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    if path.is_file() {
        return Ok(Entry::File(path));
    }
    let name = |entry: std::fs::DirEntry| {
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        format!("{}{}", entry.file_name().to_string_lossy(), if is_directory { "/" } else { "" })
    };
    let mut names = Vec::from_iter(path.read_dir()?.flatten().map(name));
    let moved = MOVABLE.into_iter().filter(|name| relative.is_empty() && actual(name).is_dir());
    names.extend(moved.map(|name| format!("{name}/")));
    names.sort();
    names.dedup();
    Ok(Entry::Listing(names))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_files_below_the_log_directories_are_served() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let [log, pods, secret] = ["log", "pods", "secret"].map(|name| root.join(name));
        [&log, &pods].into_iter().try_for_each(fs::create_dir).unwrap();
        [&secret, &pods.join("0.log")].into_iter().try_for_each(|file| fs::write(file, "text")).unwrap();
        symlink(&secret, log.join("outside")).unwrap();
        symlink("/var/log/pods/0.log", log.join("inside")).unwrap();
        let mappings = [format!("/var/log={}", log.display()), format!("/var/log/pods={}", pods.display())];
        let paths = HostPaths::new(mappings.iter().map(|mapping| mapping.parse().unwrap()).collect());
        let find = |relative: &str| find(&paths, relative).map_err(|error| error.kind());

        assert_eq!(find(""), Ok(Entry::Listing(["inside", "outside", "pods/"].map(str::to_owned).into())));
        for name in ["pods/0.log", "inside"] {
            assert_eq!(find(name), Ok(Entry::File(pods.join("0.log"))));
        }
        for name in ["outside", "../secret", secret.to_str().unwrap()] {
            assert_eq!(find(name), Err(io::ErrorKind::PermissionDenied), "{name}");
        }
        assert_eq!(find("absent"), Err(io::ErrorKind::NotFound));
    }
}
