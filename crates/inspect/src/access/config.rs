//! Combines the kubeconfig and the flags into a client configuration.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use http::Uri;
use kube::config::AuthInfo;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::json;

use super::credentials::Credentials;
use super::kubeconfig::{Kubeconfig, Section};
use super::options::ConnectionFlags;
use super::proxy::Proxy;

/// The directory where a Pod's service account credentials are mounted.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The kubeconfig entries in use.
struct Selection {
    /// The cluster's name; empty if it has no entry.
    name: String,
    cluster: Section,
    user: Section,
    namespace: Option<String>,
}

/// Loads the kubeconfig, applies the flags and obtains credentials. Also returns the cluster's name.
pub(super) fn resolve(flags: &ConnectionFlags) -> anyhow::Result<(kube::Config, Option<Proxy>, String)> {
    let Selection { name, cluster, user, namespace } = select(&Kubeconfig::load(flags.kubeconfig.as_deref())?, flags)?;
    let server = flags.server.as_ref().map(Uri::to_string).or(cluster.text("server")?);
    let mut config = kube::Config::new(server_url(&server.context("the cluster has no server")?)?);
    if let Some(namespace) = non_empty(flags.namespace.as_deref()).or(namespace) {
        config.default_namespace = namespace;
    }
    let is_tls = config.cluster_url.scheme_str() == Some("https");
    if is_tls {
        config.root_cert =
            cluster.file_or_data("certificate-authority")?.as_deref().map(parse_certificates).transpose()?;
        config.accept_invalid_certs = cluster.get("insecure-skip-tls-verify")?.unwrap_or_default();
        let conflict = config.accept_invalid_certs && config.root_cert.is_some();
        ensure!(!conflict, "insecure-skip-tls-verify cannot be combined with a certificate-authority");
        config.tls_server_name = cluster.text("tls-server-name")?.filter(|_| flags.server.is_none());
    } else {
        // Keeps kube from requiring the system's CA bundle.
        config.root_cert = Some(Vec::new());
    }
    let credentials = match non_empty(flags.token.as_deref()) {
        Some(token) => Credentials { token: Some(token), ..Credentials::default() },
        None if is_tls => Credentials::load(&user, &cluster)?,
        // Like kubectl, never send a kubeconfig's credentials unencrypted.
        None => Credentials::default(),
    };
    config.auth_info = credentials.into_auth_info()?;
    set_impersonation(&mut config.auth_info, &user, flags)?;
    let proxy = Proxy::select(cluster.text("proxy-url")?, &config.cluster_url, env_var)?;
    Ok((config, proxy, if flags.server.is_some() { String::new() } else { name }))
}

/// An empty flag counts as absent.
fn non_empty(flag: Option<&str>) -> Option<String> {
    flag.filter(|value| !value.is_empty()).map(str::to_owned)
}

fn env_var(name: &str) -> Option<String> {
    non_empty(std::env::var(name).ok().as_deref())
}

fn select(file: &Kubeconfig, flags: &ConnectionFlags) -> anyhow::Result<Selection> {
    let required = |kind: &str, entries: &HashMap<String, Section>, name: &str| {
        entries.get(name).cloned().with_context(|| format!("{kind} {name:?} does not exist"))
    };
    let context = non_empty(flags.context.as_deref()).or_else(|| file.current_context.clone());
    let context = context.map(|name| required("context", &file.contexts, &name)).transpose()?.unwrap_or_default();
    let namespace = context.text("namespace")?;
    let user = match non_empty(flags.user.as_deref()) {
        Some(name) => Some(required("user", &file.users, &name)?),
        None => file.users.get(&context.text("user")?.unwrap_or_default()).cloned(),
    };
    let cluster = match (non_empty(flags.cluster.as_deref()), context.text("cluster")?) {
        (Some(name), _) => required("cluster", &file.clusters, &name)?,
        (None, name) if flags.server.is_some() => {
            file.clusters.get(&name.unwrap_or_default()).cloned().unwrap_or_default()
        }
        (None, Some(name)) => required("cluster", &file.clusters, &name)?,
        (None, None) => return in_cluster(user, namespace),
    };
    let name = non_empty(flags.cluster.as_deref()).or(context.text("cluster")?).unwrap_or_default();
    Ok(Selection { name, cluster, user: user.unwrap_or_default(), namespace })
}

/// Falls back to the in-cluster configuration when no cluster is configured.
fn in_cluster(user: Option<Section>, namespace: Option<String>) -> anyhow::Result<Selection> {
    let (host, port) = env_var("KUBERNETES_SERVICE_HOST")
        .zip(env_var("KUBERNETES_SERVICE_PORT"))
        .context("no cluster is selected; set KUBECONFIG to an existing file (`trireme up` writes .trireme/kubeconfig), or use --kubeconfig or --context")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let directory = Path::new(SERVICE_ACCOUNT_DIR);
    let cluster = json!({"server": format!("https://{host}:{port}"), "certificate-authority": "ca.crt"});
    let mounted_namespace =
        || non_empty(std::fs::read_to_string(directory.join("namespace")).ok().as_deref().map(str::trim));
    Ok(Selection {
        name: String::new(),
        cluster: Section::new(cluster, directory)?,
        user: user.map_or_else(|| Section::new(json!({"tokenFile": "token"}), directory), Ok)?,
        namespace: namespace.or_else(|| env_var("POD_NAMESPACE")).or_else(mounted_namespace),
    })
}

/// A server without a scheme uses plain HTTP, as in kubectl.
fn server_url(server: &str) -> anyhow::Result<Uri> {
    let url = if server.contains("://") { server.to_owned() } else { format!("http://{server}") };
    let url: Uri = url.parse().context("the server is not a valid URL")?;
    ensure!(matches!(url.scheme_str(), Some("http" | "https")), "the server URL must use http or https");
    Ok(url)
}

pub(super) fn parse_certificates(pem: &[u8]) -> anyhow::Result<Vec<Vec<u8>>> {
    let certificates =
        CertificateDer::pem_slice_iter(pem).map(|der| der.map(|der| der.to_vec())).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|_| anyhow!("certificate-authority is not valid PEM"))?;
    ensure!(!certificates.is_empty(), "certificate-authority contains no certificate");
    Ok(certificates)
}

fn set_impersonation(auth: &mut AuthInfo, user: &Section, flags: &ConnectionFlags) -> anyhow::Result<()> {
    let groups = [flags.impersonate_groups.clone(), user.get("as-groups")?.unwrap_or_default()];
    auth.impersonate = non_empty(flags.impersonate.as_deref()).or(user.text("as")?);
    auth.impersonate_groups = groups.into_iter().find(|groups| !groups.is_empty());
    auth.impersonate_uid = user.text("as-uid")?;
    auth.impersonate_user_extra = user.get::<HashMap<_, _>>("as-user-extra")?.filter(|extra| !extra.is_empty());
    let needs_user =
        auth.impersonate_groups.is_some() || auth.impersonate_uid.is_some() || auth.impersonate_user_extra.is_some();
    ensure!(auth.impersonate.is_some() || !needs_user, "impersonating a group, UID or extra field requires --as");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_without_a_scheme_uses_http() {
        assert_eq!(server_url("localhost:6443").unwrap(), "http://localhost:6443/");
        assert_eq!(server_url("https://a:1/k").unwrap(), "https://a:1/k");
        assert!(server_url("/x").is_err() && server_url("ftp://a").is_err());
    }
}
