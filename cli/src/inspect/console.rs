//! `trireme console`: prints and opens a link that signs the kubeconfig's user in to the web console.

use std::{
    io::IsTerminal as _,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use tokio::net::TcpListener;
use trireme_console::{Console, login};
use trireme_inspect::access::{Api, ConnectionFlags};
use trireme_machine::{binaries, state::StateDir};

use crate::ui::terminal;

const PAGE_PREFIX: &str = "trireme-console-";
const LINK_LIFETIME: Duration = Duration::from_mins(5);

/// The command line.
#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// Address of the cluster's console. By default that of the local cluster, or else this command serves one.
    #[arg(long, value_name = "HOST:PORT", env = "TRIREME_CONSOLE")]
    address: Option<String>,
    /// Where the browser reaches that console, if not at the same address.
    #[arg(long, value_name = "URL", env = "TRIREME_CONSOLE_URL", requires = "address")]
    url: Option<String>,
    /// Serve a console from this command on this port of 127.0.0.1; 0 chooses one.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Only print the link.
    #[arg(long)]
    no_open: bool,
    /// State directory of the local cluster.
    #[arg(long, value_name = "DIR", default_value = ".trireme")]
    state_dir: PathBuf,
    #[command(flatten)]
    access: ConnectionFlags,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?.block_on(sign_in(options))
}

async fn sign_in(options: &Options) -> anyhow::Result<()> {
    let api = Api::open(&options.access).await.map_err(|failure| anyhow!("{failure}"))?;
    match (options.port, &options.address) {
        (Some(_), _) => {}
        (None, Some(address)) => {
            let is_local = ["127.", "localhost:", "[::1]:"].iter().any(|prefix| address.starts_with(prefix));
            ensure!(is_local || options.url.is_some(), "specify --url: a browser cannot open the console at {address}");
            let code = login::request_code(address, &api).await.with_context(|| format!("the console at {address}"))?;
            return show(options, &login::link(options.url.as_deref().unwrap_or(address), &code));
        }
        // This fails if the kubeconfig is for another cluster.
        (None, None) => {
            let state = StateDir::existing(&options.state_dir).or_else(crate::ui::kubeconfig::running_cluster);
            let port = state.and_then(|state| state.port("console").ok());
            if let Some(address) = port.map(|port| format!("127.0.0.1:{port}"))
                && let Ok(code) = login::request_code(&address, &api).await
            {
                return show(options, &login::link(&address, &code));
            }
        }
    }
    let port = options.port.unwrap_or_default();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.with_context(|| format!("port {port}"))?;
    let console = Console::private();
    show(options, &login::link(&listener.local_addr()?.to_string(), &console.create_code(api).await?))?;
    eprintln!("Serving the console until you press Ctrl-C.");
    console.serve(listener).await;
    Ok(())
}

fn show(options: &Options, link: &str) -> anyhow::Result<()> {
    terminal::line(link)?;
    eprintln!("The link works once, within five minutes.");
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    if !options.no_open && has_desktop && std::io::stdout().is_terminal() {
        // A command line is visible to every user, so the link goes through a file that only this user can read.
        let mut builder = tempfile::Builder::new();
        builder.prefix(PAGE_PREFIX).suffix(".html");
        let snap = std::env::home_dir().and_then(|home| snap_directory(&home, &html_viewer()?));
        snap.iter().for_each(|directory| remove_expired_pages(directory));
        let page = builder.tempfile_in(snap.unwrap_or_else(std::env::temp_dir))?;
        let target = link.replace('&', "&amp;").replace('"', "&quot;");
        std::fs::write(&page, format!(r#"<meta http-equiv="refresh" content="0; url={target}">"#))?;
        let (_, path) = page.keep()?;
        let _no_browser =
            binaries::plain_command("xdg-open").arg(path).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        eprintln!("If the console does not open, paste the link into your browser.");
    }
    Ok(())
}

/// The desktop entry with which `xdg-open` opens an HTML file.
fn html_viewer() -> Option<String> {
    let output = binaries::plain_command("xdg-mime").args(["query", "default", "text/html"]).output().ok()?;
    String::from_utf8(output.stdout).ok()
}

/// A directory that a browser can read if it is a snap, which has a `/tmp` of its own. The desktop entry of a snap is
/// named `SNAP_APP.desktop`.
fn snap_directory(home: &Path, desktop_entry: &str) -> Option<PathBuf> {
    let (snap, _) = desktop_entry.split_once('_')?;
    // A parallel installation `SNAP_KEY` has a plus sign there.
    Some(home.join("snap").join(snap.replace('+', "_")).join("common")).filter(|directory| directory.is_dir())
}

/// Unlike `/tmp`, a snap's directory is never cleared.
fn remove_expired_pages(directory: &Path) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let age = entry.metadata().and_then(|metadata| metadata.modified()).ok().and_then(|at| at.elapsed().ok());
        if entry.file_name().to_string_lossy().starts_with(PAGE_PREFIX) && age > Some(LINK_LIFETIME) {
            let _already_removed = std::fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snap_gets_the_page_in_its_own_directory() {
        let home = tempfile::tempdir().unwrap();
        let common = home.path().join("snap/firefox/common");
        std::fs::create_dir_all(&common).unwrap();
        assert_eq!(snap_directory(home.path(), "firefox_firefox.desktop\n"), Some(common.clone()));
        for other in ["firefox.desktop\n", "chromium_chromium.desktop\n", ""] {
            assert_eq!(snap_directory(home.path(), other), None, "{other}");
        }

        let files = [("trireme-console-a.html", 2), ("trireme-console-b.html", 0), ("profile", 2)];
        for (name, lifetimes) in files {
            let file = std::fs::File::create(common.join(name)).unwrap();
            file.set_modified(std::time::SystemTime::now() - LINK_LIFETIME * lifetimes).unwrap();
        }
        remove_expired_pages(&common);
        assert_eq!(files.map(|(name, _)| common.join(name).exists()), [false, true, true]);
    }
}
