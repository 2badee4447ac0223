//! The actor that creates and removes volume directories.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use actix::{Actor, Handler, Message, ResponseFuture};
use trireme_service::actor::{self, Address, Limits};
use trireme_service::tasks;

/// Owns the directory that holds this node's volumes.
pub(crate) struct Directories {
    root: PathBuf,
}

/// An operation on the directory of the volume with the given handle. All are idempotent.
#[derive(Message)]
#[rtype(result = "io::Result<()>")]
pub(crate) enum Operation {
    Create(String),
    /// Unlike `Create`, it leaves the mode of an existing directory alone.
    CreateIfMissing(String),
    Remove(String),
}

impl Directories {
    /// Creates `root` if needed. Volumes are world-writable, so `root` is what keeps the host's other users out.
    pub(crate) fn start(root: &Path) -> io::Result<Address<Self>> {
        DirBuilder::new().recursive(true).mode(0o700).create(root)?;
        let root = root.to_owned();
        Ok(actor::spawn("directories", move || Self { root: root.clone() }, Limits::default()))
    }
}

impl Actor for Directories {
    type Context = actix::Context<Self>;
}

impl Handler<Operation> for Directories {
    type Result = ResponseFuture<io::Result<()>>;

    fn handle(&mut self, operation: Operation, _: &mut Self::Context) -> Self::Result {
        let root = self.root.clone();
        // Removing a large volume takes minutes, and must not delay the creation of another.
        Box::pin(async move { tasks::blocking(move || operation.apply(&root)).await? })
    }
}

impl Operation {
    pub(crate) async fn run(self, directories: &Address<Directories>) -> io::Result<()> {
        directories.send(self).await.map_err(io::Error::other)?
    }

    fn apply(&self, root: &Path) -> io::Result<()> {
        let (Self::Create(handle) | Self::CreateIfMissing(handle) | Self::Remove(handle)) = self;
        if !is_valid(handle) {
            return Err(io::Error::new(ErrorKind::InvalidInput, format!("invalid volume handle {handle:?}")));
        }
        let path = root.join(handle);
        let result = match self {
            Self::CreateIfMissing(_) if fs::symlink_metadata(&path).is_ok() => Ok(()),
            Self::Create(_) | Self::CreateIfMissing(_) => create(&path),
            Self::Remove(_) => remove(&path),
        };
        // The change must be durable before the API server records it.
        result
            .and_then(|()| File::open(root)?.sync_all())
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }
}

/// Whether the handle has the form `pvc-UID`, and so names an entry of the root.
fn is_valid(handle: &str) -> bool {
    let is_uid = |uid: &str| !uid.is_empty() && uid.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    handle.strip_prefix("pvc-").is_some_and(is_uid)
}

fn create(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    if !fs::symlink_metadata(path)?.is_dir() {
        return Err(io::Error::new(ErrorKind::NotADirectory, "exists and is not a directory"));
    }
    // Set separately, because mkdir applies the umask.
    fs::set_permissions(path, Permissions::from_mode(0o777))?;
    File::open(path)?.sync_all()
}

/// `remove_dir_all` unlinks symbolic links without following them, even when `path` itself is one.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::Operation::{Create, Remove};
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[tokio::test]
    async fn operations_are_idempotent_and_creation_preserves_data() {
        let temp_dir = tempfile::tempdir().unwrap();
        let root = temp_dir.path().join("volumes");
        let directories = Directories::start(&root).unwrap();
        Create("pvc-1".into()).run(&directories).await.unwrap();
        fs::write(root.join("pvc-1/data"), "rows").unwrap();
        Create("pvc-1".into()).run(&directories).await.unwrap();
        assert_eq!(fs::read_to_string(root.join("pvc-1/data")).unwrap(), "rows");
        assert_eq!((mode(&root), mode(&root.join("pvc-1"))), (0o700, 0o777));
        for _ in 0..2 {
            Remove("pvc-1".into()).run(&directories).await.unwrap();
        }
        assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn volumes_are_still_managed_after_a_panic() {
        let root = tempfile::tempdir().unwrap();
        let directories = Directories::start(root.path()).unwrap();
        Create("pvc-1".into()).run(&directories).await.unwrap();
        directories.inject_panic().await;
        Create("pvc-2".into()).run(&directories).await.unwrap();
        assert!(root.path().join("pvc-1").is_dir() && root.path().join("pvc-2").is_dir());
        Remove("pvc-1".into()).run(&directories).await.unwrap();
        assert!(!root.path().join("pvc-1").exists());
    }

    #[test]
    fn nothing_outside_the_root_is_touched() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (root, outside) = (temp_dir.path().join("volumes"), temp_dir.path().join("outside"));
        fs::create_dir_all(root.join("pvc-1")).unwrap();
        DirBuilder::new().mode(0o700).create(&outside).unwrap();
        fs::write(outside.join("data"), "rows").unwrap();
        symlink(&outside, root.join("pvc-1/link")).unwrap();
        symlink(&outside, root.join("pvc-2")).unwrap();

        for handle in ["", ".", "..", "pvc-", "../outside", "pvc-1/../../outside", outside.to_str().unwrap()] {
            for operation in [Create(handle.into()), Remove(handle.into())] {
                assert_eq!(operation.apply(&root).unwrap_err().kind(), ErrorKind::InvalidInput, "{handle}");
            }
        }
        assert_eq!(Create("pvc-2".into()).apply(&root).unwrap_err().kind(), ErrorKind::NotADirectory);
        Remove("pvc-1".into()).apply(&root).unwrap();
        Remove("pvc-2".into()).apply(&root).unwrap();
        assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
        assert_eq!((mode(&outside), outside.join("data").exists()), (0o700, true));
    }
}
