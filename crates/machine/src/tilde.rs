//! Expands a leading `~` in paths, which shells leave alone in `--flag=~/x` and in quotes.

use std::path::{Path, PathBuf};

use nix::unistd::User;
use trireme_cluster::Setting;

/// Parses a value of `--set`, which may be a path.
pub fn parse_setting(text: &str) -> Result<Setting, String> {
    text.parse().map(expand_setting)
}

/// Expands the value of a setting, if it starts with `~/`.
pub fn expand_setting(mut setting: Setting) -> Setting {
    if setting.value.starts_with("~/") {
        setting.value = expand(setting.value.as_ref()).display().to_string();
    }
    setting
}

/// Replaces `~` and `~USER` with the home directory. A path that exists as it is written stays, because earlier versions
/// created clusters and backups there.
pub fn expand(path: &Path) -> PathBuf {
    let expanded = || {
        let mut components = path.components();
        let home = match components.next()?.as_os_str().to_str()?.strip_prefix('~')? {
            "" => std::env::home_dir()?,
            user => User::from_name(user).ok()??.dir,
        };
        // A trailing slash is significant for the target of a backup.
        let has_slash = path.as_os_str().as_encoded_bytes().ends_with(b"/");
        let expanded = home.join(components.as_path());
        Some(if has_slash { expanded.join("") } else { expanded })
    };
    expanded().filter(|_| !path.exists()).unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_tilde_of_a_known_user_is_expanded() {
        let (home, root) = (std::env::home_dir().unwrap(), User::from_name("root").unwrap().unwrap().dir);
        assert_eq!(expand("~".as_ref()), home);
        assert_eq!(expand("~/a/b/".as_ref()).as_os_str(), home.join("a/b/").as_os_str());
        assert_eq!(expand("~root/a".as_ref()), root.join("a"));
        for literal in ["./~/a", "a/~", "~no-such-user/a", "-"] {
            assert_eq!(expand(literal.as_ref()), Path::new(literal));
        }
    }
}
