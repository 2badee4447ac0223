//! `kubectl why` and the other plugins: kubectl runs the `kubectl-why` that it finds in PATH, which is a link to this
//! binary.

use std::{
    ffi::{OsStr, OsString},
    io::ErrorKind,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};

use crate::ui::terminal;

/// The commands that are available as kubectl plugins.
const COMMANDS: [&str; 4] = ["why", "trace", "history", "audit"];

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Directory for the symlinks, such as `kubectl-why`; it should be on PATH.
    #[arg(default_value = "/usr/local/bin")]
    dir: PathBuf,
}

/// Rewrites a plugin invocation: `kubectl-why pod/a` becomes `trireme why pod/a`. As in kubectl, flags may precede
/// the command.
pub(crate) fn rewrite_arguments(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    let name = args.first().and_then(|argv0| Path::new(argv0).file_name()).and_then(OsStr::to_str);
    let command = name.and_then(|name| name.strip_prefix("kubectl-")).filter(|name| COMMANDS.contains(name));
    if let Some(command) = command.map(OsString::from) {
        args.insert(1, command);
    }
    // Every such flag takes a value.
    let mut position = 1;
    while let Some(flag) = args.get(position).and_then(|arg| arg.to_str()).filter(|arg| arg.starts_with('-')) {
        position += if flag.contains('=') || !flag.starts_with("--") && flag.len() > 2 { 1 } else { 2 };
    }
    if args.get(position).is_some_and(|arg| COMMANDS.iter().any(|command| arg == command)) {
        args[1..=position].rotate_right(1);
    }
    args
}

fn is_trireme(target: &std::path::Path, binary: &std::path::Path) -> bool {
    target == binary || target.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"trireme"))
}

/// Creates the links, replacing those of another installation, and the directory if needed.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let binary = std::env::current_exe().context("cannot locate the trireme binary")?;
    std::fs::create_dir_all(&options.dir).with_context(|| options.dir.display().to_string())?;
    for command in COMMANDS {
        let link = options.dir.join(format!("kubectl-{command}"));
        match std::fs::read_link(&link) {
            // Such as krew's link to the plugin of the same name.
            Ok(target) if link.exists() && !is_trireme(&target, &binary) => {
                eprintln!("warning: {} leads to another plugin, and stays; delete it to replace it", link.display());
                continue;
            }
            Ok(_) => std::fs::remove_file(&link)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(_) => bail!("{} exists and is not a symlink; refusing to replace it", link.display()),
        }
        symlink(&binary, &link).with_context(|| link.display().to_string())?;
        terminal::line(format_args!("kubectl {command}: {}", link.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plugin_name_selects_the_command() {
        let rewritten = |args: &[&str]| rewrite_arguments(args.iter().map(OsString::from)).join(OsStr::new(" "));
        assert_eq!(rewritten(&["/usr/local/bin/kubectl-why", "pod/a"]), "/usr/local/bin/kubectl-why why pod/a");
        assert_eq!(rewritten(&["trireme", "why", "pod/a"]), "trireme why pod/a");
        assert_eq!(rewritten(&["t", "-n", "why", "--as=ann", "audit", "-A"]), "t audit -n why --as=ann -A");
        assert_eq!(rewritten(&["kubectl-other", "x"]), "kubectl-other x");
    }

    #[test]
    fn the_directory_is_created_and_links_are_replaced() {
        let home = tempfile::tempdir().unwrap();
        let options = Options { dir: home.path().join(".local/bin") };
        for _ in 0..2 {
            run(&options).unwrap();
            assert_eq!(std::fs::read_link(options.dir.join("kubectl-why")).unwrap(), std::env::current_exe().unwrap());
        }
    }
}
