//! Reads and writes a proxy's iptables chains, with `iptables-save` and `iptables-restore` or their IPv6 forms.

use std::fmt::Write as _;

use crate::family::Family;
use crate::plan::iptables::{Table, Tables, empty_tables};
use crate::{Error, tool};

/// The chains with this prefix and the jumps to them, as the kernel has them.
pub(crate) async fn read(family: Family, prefix: &str) -> Result<Tables, Error> {
    Ok(parse(&run(family.select("iptables-save", "ip6tables-save"), &[], "").await?, prefix))
}

/// Runs a script. Each table changes atomically, and chains that the script does not name are untouched.
pub(crate) async fn restore(family: Family, script: &str) -> Result<(), Error> {
    run(family.select("iptables-restore", "ip6tables-restore"), &["--wait", "--noflush"], script).await.map(drop)
}

async fn run(binary: &'static str, args: &[&str], input: &str) -> Result<String, Error> {
    let output = tool::run(binary, args, input, tool::TIMEOUT).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::TimedOut => Error::Iptables(error.to_string()),
        _ => Error::NoIptables(error),
    })?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(Error::Iptables(tool::describe_failure(&output)))
    }
}

fn parse(saved: &str, prefix: &str) -> Tables {
    let mut tables = empty_tables();
    for (name, table) in &mut tables {
        let section = saved.lines().skip_while(|line| line.strip_prefix('*') != Some(*name));
        for line in section.take_while(|line| *line != "COMMIT") {
            if let Some(declaration) = line.strip_prefix(':').filter(|rest| rest.starts_with(prefix)) {
                let chain = declaration.split(' ').next().unwrap_or_default();
                table.chains.insert(chain.to_owned(), Vec::new());
            } else if let Some(rule) = line.strip_prefix("-A ") {
                let (chain, body) = rule.split_once(' ').unwrap_or((rule, ""));
                match table.chains.get_mut(chain) {
                    Some(rules) => rules.push(body.to_owned()),
                    None if body.contains(&format!("-j {prefix}")) => table.hooks.push(rule.to_owned()),
                    None => {}
                }
            }
        }
    }
    tables
}

/// The script that turns `current` into `desired`; empty if they are equal.
pub(crate) fn update_script(current: &Tables, desired: &Tables) -> String {
    let changed = current.iter().zip(desired).filter(|(current, desired)| current != desired);
    changed.map(|((name, current), (_, desired))| format!("*{name}\n{}COMMIT\n", commands(current, desired))).collect()
}

fn commands(current: &Table, desired: &Table) -> String {
    let changed: Vec<_> =
        desired.chains.iter().filter(|(name, rules)| current.chains.get(*name) != Some(rules)).collect();
    let obsolete: Vec<_> = current.chains.keys().filter(|name| !desired.chains.contains_key(*name)).collect();
    let mut script = String::new();
    // A declaration creates the chain or flushes it.
    for name in changed.iter().map(|(name, _)| name).chain(&obsolete) {
        let _ = writeln!(script, ":{name} - [0:0]");
    }
    if current.hooks != desired.hooks {
        for hook in &current.hooks {
            let _ = writeln!(script, "-D {hook}");
        }
        for hook in &desired.hooks {
            let _ = writeln!(script, "-I {hook}");
        }
    }
    for (name, rules) in changed {
        for rule in rules {
            let _ = writeln!(script, "-A {name} {rule}");
        }
    }
    for name in obsolete {
        let _ = writeln!(script, "-X {name}");
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_touches_only_this_proxys_chains() {
        let saved = "*filter\n:FORWARD DROP [0:0]\n:TRI-BB-SERVICES - [0:0]\n-A FORWARD -j TRI-BB-SERVICES\nCOMMIT\n\
                     *nat\n:OUTPUT ACCEPT [4:240]\n:DOCKER - [0:0]\n:TRI-AA-SERVICES - [0:0]\n\
                     -A OUTPUT -j TRI-AA-SERVICES\n-A OUTPUT -j DOCKER\n-A TRI-AA-SERVICES -j RETURN\nCOMMIT\n";
        let expected = "*nat\n:TRI-AA-SERVICES - [0:0]\n-D OUTPUT -j TRI-AA-SERVICES\n-X TRI-AA-SERVICES\nCOMMIT\n";
        assert_eq!(update_script(&parse(saved, "TRI-AA-"), &empty_tables()), expected);
        assert_eq!(update_script(&parse(saved, "TRI-CC-"), &empty_tables()), "");
    }
}
