//! Text that a user copies into a shell.

use std::path::Path;

use crate::state::{STATE_DIR, StateDir};

/// Quotes a path as one shell word.
pub fn quoted(path: &Path) -> String {
    let path = path.display().to_string();
    let is_safe = |c: char| c.is_alphanumeric() || "/._-+:,@%=".contains(c);
    if !path.is_empty() && path.chars().all(is_safe) { path } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

/// The argument that selects this cluster in a suggested command; empty for the default.
pub fn state_dir_flag(state: &StateDir) -> String {
    match StateDir::existing(STATE_DIR.as_ref()) {
        Some(default) if default.root() == state.root() => String::new(),
        _ => format!(" --state-dir {}", quoted(state.root())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_paths_only_when_needed() {
        for (path, expected) in
            [("/srv/a-b_c.1", "/srv/a-b_c.1"), ("/my state/x", "'/my state/x'"), ("/it's/$HOME", r"'/it'\''s/$HOME'")]
        {
            assert_eq!(quoted(Path::new(path)), expected);
        }
    }
}
