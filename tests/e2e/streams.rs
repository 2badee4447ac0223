//! `exec`, `attach` and `port-forward` over SPDY, which kubectl uses before 1.31, and later if configured to.
//! `sessions/03-pods.session` covers them over WebSocket.

use std::io::{BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, Output, kubectl, poll};

use crate::support::{LONG_TIMEOUT, WEB, http_get, wait_for_ready_pods, without_add_ons};

/// More than the intermediate buffers hold.
const LARGE_INPUT_BYTES: usize = 20_000_000;

/// A kubectl command with WebSockets disabled.
fn spdy_kubectl(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = cluster.kubectl_command(arguments);
    command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false").env("KUBECTL_PORT_FORWARD_WEBSOCKETS", "false");
    command
}

/// Runs a subcommand of `/echo` in a Pod.
fn exec(cluster: &Cluster, pod: &str, tool: &str) -> anyhow::Result<Output> {
    kubectl::run(spdy_kubectl(cluster, &["exec", pod, "--", "/echo", tool]), "")
}

/// Checks that the output survives kubectl's first ping, which it sends after five seconds. By then the command has
/// exited, but the end of its output is still buffered in transit.
fn read_slowly(mut kubectl: Command) -> anyhow::Result<()> {
    const SIZE: usize = 8_000_000;
    const CHUNK: u64 = 100_000;
    let mut input = tempfile::tempfile()?;
    input.write_all(&vec![b'x'; SIZE])?;
    input.rewind()?;
    let mut process = Background(kubectl.stdin(input).stdout(Stdio::piped()).spawn()?);
    let mut stdout = process.0.stdout.take().context("standard output")?;
    let mut output = Vec::new();
    while (&mut stdout).take(CHUNK).read_to_end(&mut output)? > 0 {
        std::thread::sleep(Duration::from_millis(100));
    }
    ensure!(output.len() == SIZE, "{kubectl:?} printed {} of {SIZE} bytes", output.len());
    Ok(())
}

/// A background kubectl, killed on drop.
struct Background(Child);

impl Background {
    /// Starts the command, and also returns a channel of its output lines.
    fn start(mut command: Command) -> anyhow::Result<(Self, Receiver<String>)> {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let stdout = child.stdout.take().context("standard output")?;
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Ok((Self(child), lines))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn streaming_works_over_spdy() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons(""))?;
    cluster.apply(WEB)?;
    let pods = wait_for_ready_pods(&cluster, "app=web", 2)?;
    let name = pods[0]["metadata"]["name"].as_str().context("name")?;
    let address = pods[0]["status"]["podIP"].as_str().context("podIP")?;

    // This proves that it uses SPDY, since WebSocket requests do not have this header.
    let result = kubectl::run(spdy_kubectl(&cluster, &["exec", "-v=7", name, "--", "/echo", "say", "hello"]), "")?;
    ensure!(result.stderr.contains("X-Stream-Protocol-Version"), "{}", result.stderr);
    assert_eq!(result.ok()?, "hello\n");

    // Both directions at once. The command exits at the end of its input.
    let input = "0123456789".repeat(LARGE_INPUT_BYTES / 10);
    let mut file = tempfile::tempfile()?;
    file.write_all(input.as_bytes())?;
    file.rewind()?;
    let echoed = spdy_kubectl(&cluster, &["exec", "-i", name, "--", "/echo", "stdin"]).stdin(file).output()?;
    ensure!(echoed.stdout == input.as_bytes(), "the output ({} bytes) differs from the input", echoed.stdout.len());

    let copy = ["exec", "-i", name, "--", "/echo", "stdin"];
    let readers = [spdy_kubectl(&cluster, &copy), cluster.kubectl_command(&copy)];
    for reader in readers.map(|kubectl| std::thread::spawn(|| read_slowly(kubectl))) {
        reader.join().expect("the reader does not panic")?;
    }

    let failed = exec(&cluster, name, "nothing")?;
    assert_eq!((failed.code, failed.stdout.as_str()), (1, "echo: no tool named nothing\n"));
    assert_eq!(failed.stderr, "command terminated with exit code 1\n");
    let missing = kubectl::run(spdy_kubectl(&cluster, &["exec", name, "--", "/missing"]), "")?;
    let prefix = "error: Internal error occurred: error executing command in container: ";
    ensure!(missing.code == 1 && missing.stderr.starts_with(prefix), "{missing:?}");

    let (_attached, lines) = Background::start(spdy_kubectl(&cluster, &["attach", name]))?;
    poll::until("the container's output", LONG_TIMEOUT, || {
        http_get(address, 8080, "/attached")?;
        let log_line = lines.try_iter().find(|line| line == "GET /attached 200");
        log_line.context("nothing yet").map(drop)
    })?;

    let (_forwards, lines) = Background::start(spdy_kubectl(&cluster, &["port-forward", name, ":8080"]))?;
    let first = lines.recv_timeout(LONG_TIMEOUT).context("port-forward printed nothing")?;
    let port = first.strip_prefix("Forwarding from 127.0.0.1:").and_then(|rest| rest.split(' ').next());
    let port = port.with_context(|| first.clone())?.parse()?;
    // Each request opens a pair of streams on the same connection.
    for path in ["/one", "/two", "/three"] {
        let response = http_get("127.0.0.1", port, path)?;
        ensure!(response.contains(&format!("GET {path}\n")), "{response}");
    }
    Ok(())
}
