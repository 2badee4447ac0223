//! The host's firewall: lets the nodes' traffic through iptables' FORWARD chain, and reports other rules that block it.

use super::run;

/// These must go into iptables' own chain: an accept in another nftables table does not override a drop.
fn forward_rules(bridge: &str) -> [Vec<&str>; 2] {
    [
        vec!["FORWARD", "-i", bridge, "-j", "ACCEPT"],
        vec!["FORWARD", "-o", bridge, "-m", "conntrack", "--ctstate", "RELATED,ESTABLISHED", "-j", "ACCEPT"],
    ]
}

/// `binary` is `iptables` or `ip6tables`.
fn iptables(binary: &str, verb: &str, rule: &[&str]) -> anyhow::Result<String> {
    run(binary, &[&["-w", verb], rule].concat())
}

/// Accepts traffic from the bridge, and replies to it, if the FORWARD chain is in use (as it is when Docker is
/// installed).
pub(super) fn allow_forwarding(binary: &str, bridge: &str) -> anyhow::Result<()> {
    let chain = iptables(binary, "-S", &["FORWARD"]).unwrap_or_default();
    if chain.lines().all(|line| line == "-P FORWARD ACCEPT") {
        return Ok(());
    }
    for rule in forward_rules(bridge).iter().filter(|rule| iptables(binary, "-C", rule).is_err()) {
        iptables(binary, "-I", rule)?;
    }
    Ok(())
}

/// Whether the FORWARD chain rejects traffic by default, and lacks the rules of [`allow_forwarding`].
pub(super) fn blocks_forwarding(binary: &str, bridge: &str) -> bool {
    let chain = iptables(binary, "-S", &["FORWARD"]).unwrap_or_default();
    ["-P FORWARD DROP", "-A FORWARD -j DROP", "-A FORWARD -j REJECT"].iter().any(|rule| chain.contains(rule))
        && forward_rules(bridge).iter().any(|rule| !chain.contains(&rule.join(" ")))
}

/// Reverts [`allow_forwarding`].
pub(super) fn revoke_forwarding(bridge: &str) -> anyhow::Result<()> {
    for (binary, rule) in
        ["iptables", "ip6tables"].into_iter().flat_map(|binary| forward_rules(bridge).map(|rule| (binary, rule)))
    {
        while iptables(binary, "-C", &rule).is_ok() {
            iptables(binary, "-D", &rule)?;
        }
    }
    Ok(())
}

/// A warning with the commands to run, if a firewall appears to block traffic from these bridges to the host.
pub(crate) fn warning(bridges: &[String]) -> Option<String> {
    // Detect firewalld from the rules that it installs, which avoids polkit's prompt and firewall-cmd's D-Bus timeout.
    let nftables = run("nft", &["--terse", "list", "ruleset"]).unwrap_or_default();
    advice(&iptables("iptables", "-S", &[]).unwrap_or_default(), &nftables, bridges)
}

fn advice(iptables: &str, nftables: &str, bridges: &[String]) -> Option<String> {
    let mut commands = Vec::new();
    let blocks = |line: &str| {
        line == "-P INPUT DROP" || line.starts_with("-A INPUT -j REJECT") || line.starts_with("-A INPUT -j DROP")
    };
    for bridge in bridges {
        let allowed = format!("input -i {bridge} -j accept");
        if iptables.lines().any(blocks) && !iptables.to_lowercase().contains(&allowed) {
            commands.push(match iptables.contains("ufw-user-input") {
                true => format!("ufw allow in on {bridge}"),
                false => format!("iptables -I INPUT -i {bridge} -j ACCEPT"),
            });
        }
        for table in nftables.split("\n}").filter(|table| !table.contains(&format!("\"{bridge}\""))) {
            commands.extend(nftables_commands(table, bridge));
        }
    }
    let problem = "the host firewall may block Pods and nodes from reaching DNS and the API server";
    (!commands.is_empty()).then(|| format!("{problem}. To allow them, run:\n  {}", commands.join("\n  ")))
}

/// The commands that open one table of `nft list ruleset` to a bridge.
fn nftables_commands(listing: &str, bridge: &str) -> Vec<String> {
    let (mut table, mut chain, mut commands) = (None, "", Vec::new());
    for line in listing.lines() {
        match (line.split_whitespace().collect::<Vec<_>>().as_slice(), &table) {
            (["table", "inet", "firewalld", ..], _) => {
                return vec![format!("firewall-cmd --zone=trusted --add-interface={bridge}")];
            }
            (["table", family @ ("ip" | "inet"), name, ..], _) => table = Some(format!("{family} {name}")),
            (["chain", name, ..], _) => chain = name,
            // These belong to iptables.
            (_, Some(table)) if table == "ip filter" && matches!(chain, "INPUT" | "FORWARD") => {}
            (["type", "filter", "hook", hook @ ("input" | "forward"), .., "drop;"], Some(table)) => {
                let insert = format!("nft insert rule {table} {chain}");
                commands.push(format!("{insert} iifname {bridge} accept"));
                if *hook == "forward" {
                    commands.push(format!("{insert} oifname {bridge} ct state established,related accept"));
                }
            }
            _ => {}
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(iptables: &str, nftables: &str) -> Vec<String> {
        let text = advice(iptables, nftables, &["trb-1".to_owned()]).unwrap_or_default();
        text.lines().skip(1).map(|line| line.trim().to_owned()).collect()
    }

    #[test]
    fn suggests_a_command_for_each_blocking_firewall() {
        let ufw = "-P INPUT DROP\n-N ufw-user-input\n-A FORWARD -i trb-1 -j ACCEPT\n";
        assert_eq!(commands(ufw, ""), ["ufw allow in on trb-1"]);
        assert!(commands(&format!("{ufw}-A ufw-user-input -i trb-1 -j ACCEPT\n"), "").is_empty());
        assert_eq!(commands("-A INPUT -j REJECT\n", ""), ["iptables -I INPUT -i trb-1 -j ACCEPT"]);
        assert_eq!(commands("", "table inet firewalld {\n}\n"), ["firewall-cmd --zone=trusted --add-interface=trb-1"]);
        assert!(commands("", "table inet firewalld {\n\t\tiifname \"trb-1\" goto filter_IN_trusted\n}\n").is_empty());
        let ruleset = "table inet f {\n\tchain in {\n\t\ttype filter hook input priority 0; policy drop;\n\t}\n}\n";
        assert_eq!(commands("", ruleset), ["nft insert rule inet f in iifname trb-1 accept"]);
    }

    #[test]
    fn dockers_forward_policy_needs_no_warning() {
        let table =
            "table ip filter {\n\tchain FORWARD {\n\t\ttype filter hook forward priority 0; policy drop;\n\t}\n}";
        assert!(commands("-P INPUT ACCEPT\n-P FORWARD DROP\n", table).is_empty());
    }
}
