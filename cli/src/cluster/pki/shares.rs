//! Which files each service gets, so that a compromised service exposes no identity but its own.
//!
//! There are three exceptions. Any node can start as any node of the pool, so all nodes share their identities. The
//! store's members share theirs when they are Pods of one StatefulSet. And the controllers sign certificates and
//! service account tokens, so they have both signing keys.

use std::{fs, io, path::Path};

use anyhow::{Context as _, bail};

/// Each service's files: names, or prefixes that end in `*`.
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
            "audit-*",
        ],
    ),
    ("controllers", &["ca.crt", "ca.key", "sa.key", "controllers*"]),
    ("scheduler", &["ca.crt", "scheduler*"]),
    ("dns", &["ca.crt", "dns.*"]),
    ("metrics-server", &["ca.crt", "front-proxy-ca.crt", "metrics-server*"]),
    ("cloud-controller", &["ca.crt", "cloud-controller*", "database-password"]),
    ("recorder", &["ca.crt", "front-proxy-ca.crt", "recorder*", "database-password"]),
    ("console", &["ca.crt", "console-serving.*"]),
    ("postgres", &["postgres.*", "database-password"]),
    ("node", &["ca.crt", "kubelet-*", "local-path.*", "network.*", "proxy.*"]),
    ("cli", &["cli.kubeconfig"]),
];

/// Shares that exist only as Secrets. With `--shares`, their files stay in the PKI directory.
const SECRET_SHARES: &[(&str, &[&str])] =
    &[("admin", &["admin.kubeconfig"]), ("monitoring", &["ca.crt", "store-ca.crt", "monitoring.*"])];

/// The files of one service.
pub(super) struct Share {
    pub(super) name: String,
    patterns: Vec<String>,
}

impl Share {
    fn new(name: &str, patterns: &[&str]) -> Self {
        Self { name: name.to_owned(), patterns: patterns.iter().map(|&pattern| pattern.to_owned()).collect() }
    }

    fn store(name: &str, ca_files: &[&str], members: &[&str]) -> Self {
        let mut share = Self::new(name, ca_files);
        for member in members {
            share.patterns.extend([format!("store-{member}.crt"), format!("store-{member}.key")]);
        }
        share
    }

    /// The files for one name in `--secret-shares`. `store` covers all members, and includes the CA that signs the
    /// clients of their metrics endpoints.
    pub(super) fn for_secret(name: &str, members: &[&str]) -> anyhow::Result<Self> {
        let entries = || SHARES.iter().chain(SECRET_SHARES);
        if let Some((_, patterns)) = entries().find(|(service, _)| *service == name) {
            return Ok(Self::new(name, patterns));
        }
        if name != "store" {
            let names: Vec<&str> = entries().map(|(service, _)| *service).collect();
            bail!("--secret-shares: unknown service {name:?}; expected store, {}", names.join(", "));
        }
        Ok(Self::store(name, &["store-ca.crt", "ca.crt", super::marker::FILE], members))
    }

    pub(super) fn contains(&self, file: &str) -> bool {
        let matches =
            |pattern: &String| pattern.strip_suffix('*').map_or(pattern == file, |prefix| file.starts_with(prefix));
        self.patterns.iter().any(matches)
    }
}

/// Updates one directory below `shares` per service and per store member. Each file is replaced atomically.
pub(super) fn copy(dir: &Path, shares: &Path, members: &[&str]) -> anyhow::Result<()> {
    let names = file_names(dir)?;
    let services = SHARES.iter().map(|(service, patterns)| Share::new(service, patterns));
    let members = members.iter().map(|member| Share::store(member, &["store-ca.crt"], &[member]));
    for share in services.chain(members) {
        let target = shares.join(&share.name);
        // A Compose file from before the console has no volume for it.
        if share.name == "console"
            && tempfile::tempfile_in(&target).is_err_and(|it| it.kind() == io::ErrorKind::ReadOnlyFilesystem)
        {
            continue;
        }
        fs::create_dir_all(&target).with_context(|| target.display().to_string())?;
        for name in names.iter().filter(|name| share.contains(name)) {
            replace(&dir.join(name), &target.join(name)).with_context(|| target.join(name).display().to_string())?;
        }
    }
    Ok(())
}

pub(super) fn file_names(dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        names.extend(entry?.file_name().into_string());
    }
    Ok(names)
}

fn replace(from: &Path, to: &Path) -> io::Result<()> {
    if fs::read(to).is_ok_and(|existing| fs::read(from).is_ok_and(|desired| desired == existing)) {
        return Ok(());
    }
    let temporary = to.with_extension("new");
    fs::copy(from, &temporary)?;
    fs::rename(&temporary, to)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, os::unix::fs::PermissionsExt as _};

    use super::*;

    fn names(directory: &Path) -> BTreeSet<String> {
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn only_the_controllers_get_a_ca_key() {
        let directory = tempfile::tempdir().unwrap();
        let (dir, shares) = (directory.path().join("pki"), directory.path().join("shares"));
        let args = [
            "pki",
            &format!("--dir={}", dir.display()),
            &format!("--shares={}", shares.display()),
            "--store-members=store-1=s1,store-2=s2",
            "--node-pool=10.87.255.0/30",
            "--bus-addresses=nats",
            "--recorder-addresses=recorder",
            "--database-addresses=postgres",
            "--monitoring",
        ]
        .map(str::to_owned);
        super::super::run(&super::super::options(&args)).unwrap();
        super::super::run(&super::super::options(&args)).unwrap();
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
            ("node", "network.kubeconfig"),
            ("node", "local-path.kubeconfig"),
            ("metrics-server", "metrics-server-serving.key"),
            ("apiserver", "audit-webhook.kubeconfig"),
            ("recorder", "recorder-serving.key"),
            ("cloud-controller", "database-password"),
            ("postgres", "postgres.key"),
            ("scheduler", "scheduler-metrics.key"),
        ] {
            assert!(has(service, name), "{service} lacks {name}");
        }
        assert!(!has("store-1", "store-store-2.key"), "a member must not get another member's key");
        for key in ["store-1/store-store-1.key", "controllers/ca.key"] {
            let mode = fs::metadata(shares.join(key)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{key}");
        }
    }

    #[test]
    fn store_secret_has_member_keys_but_no_ca_keys() {
        let store = Share::for_secret("store", &["a", "b"]).unwrap();
        assert!(store.contains("store-a.key") && store.contains("store-b.key") && store.contains("store-ca.crt"));
        assert!(!store.contains("store-ca.key") && !store.contains("ca.key"));

        let error = Share::for_secret("etcd", &[]).err().unwrap();
        assert!(error.to_string().contains("unknown service \"etcd\"; expected store, bus"), "{error}");
    }
}
