//! A service's resource limits.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Lets this process have as many open files as the machine allows it, and not only the thousand that a login shell gives:
/// each client of a server is one.
///
/// # Errors
/// The kernel refuses.
pub(crate) fn open_files() -> nix::Result<()> {
    let (now, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if now < most { setrlimit(Resource::RLIMIT_NOFILE, most, most) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shells_limit_is_raised() {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, most - 1, most).unwrap();
        open_files().unwrap();
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (most, most));
    }
}
