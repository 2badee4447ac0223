//! Who reads what of the keys and certificates: a folder for each service and each store member, so that one that is broken
//! into gives away no more than its own name. Two are exceptions. Any node can come up as any of the pool, so all of them
//! share the identities of all. And the controllers sign certificates and service account tokens, so they have both keys.

use std::{fs, io, path::Path};

use anyhow::Context as _;

/// Each service's folder, and the files that it reads: names, or beginnings of names with a `*`.
const SHARES: &[(&str, &[&str])] = &[
    ("bus", &["store-ca.crt", "bus.*", "nats.conf"]),
    (
        "apiserver",
        &[
            "ca.crt",
            "store-ca.crt",
            "front-proxy-ca.crt",
            "front-proxy-client.*",
            "apiserver*",
            "sa.*",
            "tokens.csv",
            "encryption.yaml",
        ],
    ),
    ("controllers", &["ca.crt", "ca.key", "sa.key", "controllers.*"]),
    ("scheduler", &["ca.crt", "scheduler.*"]),
    ("dns", &["ca.crt", "dns.*"]),
    ("metrics-server", &["ca.crt", "front-proxy-ca.crt", "metrics-server*"]),
    ("node", &["ca.crt", "kubelet-*", "local-path.*", "proxy.*"]),
    ("cli", &["cli.kubeconfig"]),
];

/// Brings the folders below `shares` up to date; that of a store member has its name. A file that is read meanwhile is the
/// old one or the new one.
pub(super) fn copy<'a>(dir: &Path, shares: &Path, members: impl Iterator<Item = &'a str>) -> anyhow::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        names.extend(entry?.file_name().into_string());
    }
    for (service, patterns) in SHARES {
        share(dir, &names, &shares.join(service), patterns)?;
    }
    for member in members {
        let (cert, key) = (format!("store-{member}.crt"), format!("store-{member}.key"));
        share(dir, &names, &shares.join(member), &["store-ca.crt", &cert, &key])?;
    }
    Ok(())
}

fn share(dir: &Path, names: &[String], folder: &Path, patterns: &[&str]) -> anyhow::Result<()> {
    fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    for name in names.iter().filter(|name| patterns.iter().any(|pattern| matches(pattern, name))) {
        replace(&dir.join(name), &folder.join(name)).with_context(|| folder.join(name).display().to_string())?;
    }
    Ok(())
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |beginning| name.starts_with(beginning))
}

fn replace(from: &Path, to: &Path) -> io::Result<()> {
    if fs::read(to).is_ok_and(|present| fs::read(from).is_ok_and(|wanted| wanted == present)) {
        return Ok(());
    }
    let new = to.with_extension("new");
    fs::copy(from, &new)?;
    fs::rename(&new, to)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, os::unix::fs::PermissionsExt as _};

    use super::*;

    fn names(folder: &Path) -> BTreeSet<String> {
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn who_signs_is_given_an_authoritys_key_and_nobody_else() {
        let folder = tempfile::tempdir().unwrap();
        let (dir, shares) = (folder.path().join("pki"), folder.path().join("shares"));
        let line = [
            "pki",
            &format!("--dir={}", dir.display()),
            &format!("--shares={}", shares.display()),
            "--store-members=store-1=s1,store-2=s2",
            "--node-pool=10.87.255.0/30",
            "--bus-addresses=nats",
        ]
        .map(str::to_owned);
        super::super::run(&super::super::options(&line)).unwrap();
        super::super::run(&super::super::options(&line)).unwrap();
        let has = |service: &str, name: &str| names(&shares.join(service)).contains(name);
        for service in SHARES.iter().map(|(service, _)| *service).chain(["store-1", "store-2"]) {
            for secret in ["store-ca.key", "front-proxy-ca.key", "admin.kubeconfig"] {
                assert!(!has(service, secret), "{service} has {secret}");
            }
            assert_eq!(has(service, "cli.kubeconfig"), service == "cli", "the admin credentials of {service}");
            assert_eq!(has(service, "ca.key"), service == "controllers", "ca.key of {service}");
            assert_eq!(has(service, "sa.key"), matches!(service, "apiserver" | "controllers"), "sa.key of {service}");
        }
        for (service, name) in [
            ("store-2", "store-store-2.key"),
            ("bus", "nats.conf"),
            ("apiserver", "apiserver-kubelet-client.key"),
            ("scheduler", "scheduler.kubeconfig"),
            ("node", "kubelet-node-2-server.crt"),
            ("node", "proxy.kubeconfig"),
            ("node", "local-path.kubeconfig"),
            ("metrics-server", "metrics-server-serving.key"),
        ] {
            assert!(has(service, name), "{service} lacks {name}");
        }
        assert!(!has("store-1", "store-store-2.key"), "a member's key is its own");
        for key in ["store-1/store-store-1.key", "controllers/ca.key"] {
            let mode = fs::metadata(shares.join(key)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{key}");
        }
    }
}
