//! Chooses the proxy for the API server as kubectl does: `proxy-url`, else `HTTPS_PROXY` or `HTTP_PROXY` with
//! `NO_PROXY`.

use std::net::IpAddr;

use anyhow::{Context as _, bail};
use http::Uri;
use percent_encoding::percent_decode_str;

/// An HTTP CONNECT or SOCKS5 proxy.
#[derive(Clone)]
pub(super) struct Proxy {
    /// The address, without credentials.
    pub(super) url: Uri,
    pub(super) is_socks: bool,
    /// User name and password.
    pub(super) credentials: Option<(String, String)>,
}

impl Proxy {
    /// `configured` is the cluster's `proxy-url`; `env_var` reads an environment variable.
    pub(super) fn select(
        configured: Option<String>,
        server: &Uri,
        env_var: impl Fn(&str) -> Option<String>,
    ) -> anyhow::Result<Option<Self>> {
        let env_var = |name: &str| env_var(name).or_else(|| env_var(&name.to_lowercase()));
        let (name, port) = if server.scheme_str() == Some("https") { ("HTTPS_PROXY", 443) } else { ("HTTP_PROXY", 80) };
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase();
        let port = server.port_u16().unwrap_or(port);
        let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let no_proxy = env_var("NO_PROXY").unwrap_or_default().to_lowercase();
        let is_direct = is_local || no_proxy.split(',').any(|pattern| matches_no_proxy(pattern.trim(), &host, port));
        configured.or_else(|| env_var(name).filter(|_| !is_direct)).as_deref().map(Self::parse).transpose()
    }

    fn parse(url: &str) -> anyhow::Result<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (is_socks, port) = match scheme {
            "http" => (false, 80),
            "socks5" | "socks5h" => (true, 1080),
            _ => bail!("only http:// and socks5:// proxies are supported"),
        };
        let (credentials, address) =
            rest.rsplit_once('@').map_or((None, rest), |(credentials, address)| (Some(credentials), address));
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let credentials = credentials.map(|credentials| credentials.split_once(':').unwrap_or((credentials, "")));
        let url: Uri = format!("http://{address}").parse().context("the proxy is not a valid URL")?;
        let url = format!("http://{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(port)).parse()?;
        Ok(Self { url, is_socks, credentials: credentials.map(|(user, password)| (decode(user), decode(password))) })
    }
}

/// Matches one `NO_PROXY` entry: `*`, a CIDR range, or an address or domain with an optional port.
fn matches_no_proxy(pattern: &str, host: &str, port: u16) -> bool {
    if let Some((network, prefix)) = pattern.split_once('/') {
        let common_bits = match (network.parse(), host.parse()) {
            (Ok(IpAddr::V4(a)), Ok(IpAddr::V4(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (Ok(IpAddr::V6(a)), Ok(IpAddr::V6(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        return prefix.parse::<u32>().is_ok_and(|prefix| prefix <= common_bits);
    }
    let name = pattern.strip_suffix(&format!(":{port}")).unwrap_or(pattern).trim_matches(['[', ']']);
    let domain = name.trim_start_matches(['*', '.']);
    pattern == "*"
        || match host.parse::<IpAddr>() {
            Ok(address) => name.parse() == Ok(address),
            Err(_) => !domain.is_empty() && (host == name || host.ends_with(&format!(".{domain}"))),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules of Go's `httpproxy` package.
    #[test]
    fn the_environment_selects_the_proxy() {
        for (server, no_proxy, is_proxied) in [
            ("https://api.example", "", true),
            ("http://api.example", "", false),
            ("https://127.0.0.1:6443", "", false),
            ("https://[::1]:6443", "", false),
            ("https://api.example", "*", false),
            ("https://api.example", "other, Example", false),
            ("https://api.example", ".api.example,ample,example:80", true),
            ("https://api.example", "*.example:443", false),
            ("https://192.0.2.9", "192.0.2.0/28", false),
            ("https://192.0.2.9", "192.0.2.0/29,2.9", true),
        ] {
            let env_var = |name: &str| match name {
                "https_proxy" => Some("proxy.example:3128".to_owned()),
                "NO_PROXY" => Some(no_proxy.to_owned()),
                _ => None,
            };
            let proxy = Proxy::select(None, &server.parse().unwrap(), env_var).unwrap();
            assert_eq!(proxy.is_some(), is_proxied, "{server} {no_proxy}");
        }
    }

    #[test]
    fn credentials_are_split_from_the_url() {
        let proxy = Proxy::parse("socks5://ann:p%40ss@proxy.example/").unwrap();
        assert!(proxy.is_socks && proxy.url == "http://proxy.example:1080/");
        assert_eq!(proxy.credentials, Some(("ann".into(), "p@ss".into())));
    }
}
