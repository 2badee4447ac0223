//! The nft command: transactions, listings and change notifications.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::family::Family;
use crate::{Error, tool};

/// Runs a script as one transaction.
///
/// # Errors
/// nft cannot be run or rejects the script. None of the script is then applied.
pub(crate) async fn transaction(script: &str) -> Result<(), Error> {
    run(&["-f", "-"], script).await.map(drop)
}

/// Lists a table without the state that traffic changes: counters and the elements of dynamic sets.
pub(crate) async fn list_table(family: Family, table: &str) -> Result<String, Error> {
    let text = run(&["--stateless", "list", "table", family.nft_keyword(), table], "").await?;
    Ok(without_dynamic_elements(&text))
}

/// Lists a table with the elements of its dynamic sets, and the time that each has left.
pub(crate) async fn list_table_with_state(family: Family, table: &str) -> Result<String, Error> {
    run(&["list", "table", family.nft_keyword(), table], "").await
}

/// Whether a table exists. `table` includes the family.
pub(crate) async fn has_table(table: &str) -> Result<bool, Error> {
    Ok(run(&["list", "tables"], "").await?.lines().any(|line| line.strip_prefix("table ") == Some(table)))
}

/// The number of rules and elements in the output of [`list_table`].
pub(crate) fn count_entries(listing: &str) -> usize {
    let (mut size, mut in_chain, mut in_elements) = (0, false, false);
    for line in listing.lines().map(str::trim) {
        in_chain &= line != "}";
        in_elements |= line.starts_with("elements = {");
        if in_elements {
            size += line.split_terminator(',').count();
        } else if in_chain && !line.starts_with("type ") {
            size += 1;
        }
        in_chain |= line.starts_with("chain ");
        in_elements &= !line.ends_with('}');
    }
    size
}

/// Checks that nft works on this host.
///
/// # Errors
/// nft cannot be run, or fails.
pub(crate) async fn probe() -> Result<(), Error> {
    run(&["list", "tables"], "").await.map(drop)
}

/// Checks, without changing any rule, that the kernel has the expressions that the rules need.
pub(crate) async fn probe_expressions(family: Family) -> Result<(), Error> {
    let ip = family.nft_keyword();
    let numgen = format!(
        "add rule {ip} probe c numgen random mod 2 vmap {{ 0 : accept, 1 : drop }}\n\
         add map {ip} probe m {{ typeof tcp dport . numgen random mod 1 : {ip} daddr . tcp dport ; }}\n\
         add rule {ip} probe c dnat {ip} to tcp dport . numgen random mod 2 offset 0 map @m\n"
    );
    let probes = [
        (
            numgen,
            "numgen expression (CONFIG_NFT_NUMGEN; Docker Desktop 4.35 or later), and an nft that can use it in a \
             map's key, such as 1.0.6",
        ),
        (
            format!("add rule {ip} probe c fib daddr type local\n"),
            family.select(
                "fib expression (CONFIG_NFT_FIB_IPV4; on Windows, run `wsl --update`)",
                "fib expression for IPv6 (CONFIG_NFT_FIB_IPV6)",
            ),
        ),
    ];
    for (rules, requirement) in probes {
        match run(&["--check", "-f", "-"], &format!("add table {ip} probe\nadd chain {ip} probe c\n{rules}")).await {
            Err(Error::Nft(reason)) => {
                return Err(Error::Nft(format!("Services need the kernel's {requirement}: {reason}")));
            }
            result => result?,
        };
    }
    Ok(())
}

async fn run(args: &[&str], input: &str) -> Result<String, Error> {
    let output = tool::run("nft", args, input, tool::TIMEOUT).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::TimedOut => Error::Nft(error.to_string()),
        _ => Error::NoNft(error),
    })?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(Error::Nft(tool::describe_failure(&output)))
    }
}

fn without_dynamic_elements(listing: &str) -> String {
    let mut out = String::with_capacity(listing.len());
    let (mut in_dynamic, mut in_elements) = (false, false);
    for line in listing.lines() {
        let trimmed = line.trim_start();
        if trimmed.starts_with("set ") || trimmed.starts_with("map ") || trimmed.starts_with("chain ") {
            (in_dynamic, in_elements) = (false, false);
        }
        in_dynamic |= trimmed.starts_with("flags") && trimmed.contains("dynamic");
        in_elements |= trimmed.starts_with("elements = {");
        if !(in_dynamic && in_elements) {
            out.push_str(line);
            out.push('\n');
        }
        in_elements &= !trimmed.contains('}');
    }
    out
}

/// Reports every transaction that touches the table of either family, including the proxy's own.
#[derive(Debug)]
pub(crate) struct Monitor {
    lines: tokio::io::Lines<BufReader<tokio::process::ChildStdout>>,
    // Killed when this is dropped.
    _child: Child,
    touched: bool,
    table: String,
}

/// An event of the [`Monitor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MonitorEvent {
    /// A transaction touched the table.
    Transaction,
    /// The monitor has stopped, or has missed transactions.
    Lost,
}

impl Monitor {
    /// Starts watching.
    ///
    /// # Errors
    /// nft cannot be run.
    pub(crate) fn start(table: &str) -> Result<Self, Error> {
        let mut child = Command::new("nft")
            .args(["monitor"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .map_err(Error::NoNft)?;
        let stdout = child.stdout.take().ok_or_else(|| Error::Nft("nft monitor has no stdout".to_owned()))?;
        Ok(Self { lines: BufReader::new(stdout).lines(), _child: child, touched: false, table: table.to_owned() })
    }

    /// Waits for the next event. Cancel-safe.
    pub(crate) async fn next(&mut self) -> MonitorEvent {
        loop {
            let line = match self.lines.next_line().await {
                Ok(Some(line)) => line,
                Ok(None) | Err(_) => return MonitorEvent::Lost,
            };
            if line.starts_with("# ERROR") {
                return MonitorEvent::Lost;
            }
            if line.starts_with("# new generation") {
                if std::mem::take(&mut self.touched) {
                    return MonitorEvent::Transaction;
                }
            } else {
                self.touched |= touches(&line, &self.table);
            }
        }
    }
}

/// Matches `add rule ip kube-proxy …`, but not `add element ip kube-proxy affinity-…`, which traffic causes.
fn touches(line: &str, table: &str) -> bool {
    let mut words = line.split_whitespace();
    let (Some(_), Some(kind)) = (words.next(), words.next()) else { return false };
    let (Some("ip" | "ip6"), Some(name)) = (words.next(), words.next()) else { return false };
    name == table && !(kind == "element" && words.next().is_some_and(|set| set.starts_with("affinity-")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_lines_that_touch_the_table() {
        assert!(touches("delete table ip kube-proxy", "kube-proxy"));
        assert!(touches("add rule ip kube-proxy services ip daddr 1.2.3.4 drop", "kube-proxy"));
        assert!(touches("delete element ip kube-proxy cluster-ips { 10.96.0.1 }", "kube-proxy"));
        assert!(!touches("add table ip kube-proxy-two", "kube-proxy"));
        assert!(!touches("add element ip kube-proxy affinity-1 { 10.0.0.1 }", "kube-proxy"));
        assert!(!touches("add rule inet kube-proxy x drop", "kube-proxy"));
        assert!(touches("delete table ip6 kube-proxy", "kube-proxy"));
        assert!(!touches("}", "kube-proxy"));
    }

    #[test]
    fn dynamic_elements_are_ignored() {
        let listing = "table ip t {\n\tset affinity-x {\n\t\ttype ipv4_addr\n\t\tsize 65535\n\t\tflags dynamic,timeout\n\
                       \t\telements = { 10.0.0.1 timeout 3h,\n\t\t\t     10.0.0.2 timeout 3h }\n\t}\n\
                       \tset cluster-ips {\n\t\ttype ipv4_addr\n\t\telements = { 10.96.0.1 }\n\t}\n}\n";
        let static_part = without_dynamic_elements(listing);
        assert!(!static_part.contains("10.0.0."), "{static_part}");
        assert!(static_part.contains("10.96.0.1") && static_part.contains("flags dynamic"), "{static_part}");
    }
}
