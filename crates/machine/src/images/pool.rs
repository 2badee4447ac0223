//! Loading images on nodes that run in separate containers and share only a directory, as under Compose.
//!
//! Each node listens on a Unix socket in its own subdirectory. A connection makes it import the new archives and
//! respond with `ok` or the error.

use std::{
    fs,
    io::{self, ErrorKind, Write as _},
    os::unix::net::{UnixListener, UnixStream},
    path::Path,
};

use anyhow::{Context as _, ensure};

use super::LoadedImages;

const SOCKET: &str = "images.sock";
const OK: &str = "ok";

/// Imports the stored archives, then serves requests in the background until the process exits.
pub fn serve(loaded: LoadedImages, node_dir: &Path, containerd_socket: &Path) -> anyhow::Result<()> {
    let path = node_dir.join(SOCKET);
    // The node's lock is held, so a socket here is stale.
    let _absent = fs::remove_file(&path);
    let listener = UnixListener::bind(&path).with_context(|| path.display().to_string())?;
    let (node_dir, containerd_socket) = (node_dir.to_owned(), containerd_socket.to_owned());
    if let Err(error) = loaded.sync(&node_dir, &containerd_socket) {
        crate::notices::warn(format_args!("{error:#}"));
    }
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let response = loaded
                .sync(&node_dir, &containerd_socket)
                .map_or_else(|error| format!("{error:#}"), |()| OK.to_owned());
            let _disconnected = client.write_all(response.as_bytes());
        }
    });
    Ok(())
}

/// Makes every running node import the new archives. Returns the nodes' names.
pub fn distribute(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut requests = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        match UnixStream::connect(entry.path().join(SOCKET)) {
            Ok(stream) => requests.push((name, stream)),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::ConnectionRefused
                ) => {}
            Err(error) => return Err(error).context(name),
        }
    }
    ensure!(!requests.is_empty(), "no node is running");
    let mut nodes = Vec::new();
    for (name, stream) in requests {
        let response = io::read_to_string(stream).with_context(|| name.clone())?;
        ensure!(!response.is_empty(), "{name} stopped during the import");
        ensure!(response == OK, "{name}: {response}");
        nodes.push(name);
    }
    nodes.sort();
    Ok(nodes)
}
