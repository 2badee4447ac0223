//! `--livez-grace-period`: keeps a slow startup from failing the liveness probe.

use trireme_service::endpoints::EndpointResponse;

/// Whether a check waits for a step of the startup.
fn is_startup_check(name: &str) -> bool {
    name.starts_with("poststarthook/") || name == "autoregister-completion"
}

/// Adjusts a health response during the grace period, in which `/livez` treats post-start hooks as complete.
pub(super) fn apply_grace_period(path: &str, is_verbose: bool, response: EndpointResponse) -> EndpointResponse {
    let Some(check) = path.strip_prefix("/livez").filter(|_| response.status == 500) else { return response };
    let check = check.trim_start_matches('/');
    if !check.is_empty() {
        return if is_startup_check(check) { EndpointResponse::text(200, "ok") } else { response };
    }
    let pass_hook = |line: &str| {
        let name = line.strip_prefix("[-]")?.strip_suffix(" failed: reason withheld")?;
        is_startup_check(name).then(|| format!("[+]{name} ok"))
    };
    let mut lines: Vec<String> =
        response.body.lines().map(|line| pass_hook(line).unwrap_or_else(|| line.to_owned())).collect();
    if !lines.iter().any(|line| line.starts_with("[-]")) {
        if !is_verbose {
            return EndpointResponse::text(200, "ok");
        }
        lines.pop();
        lines.push("livez check passed".to_owned());
        return EndpointResponse::text(200, lines.join("\n") + "\n");
    }
    EndpointResponse { body: lines.join("\n") + "\n", ..response }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;
    use trireme_service::health::{Health, Scope};

    use super::*;

    /// Like upstream's `TestLivezGracePeriod`: the grace period applies only to `/livez`, and only to post-start hooks.
    #[tokio::test]
    async fn livez_ignores_post_start_hooks_during_grace() {
        let health = Health::new(CancellationToken::new());
        let etcd = health.add_manual_check("etcd", Scope::Live);
        let _hook = health.add_manual_check("poststarthook/a", Scope::Live);
        let request = async |path: &str, query: &str| {
            let response = health.handle(path, query).await.unwrap();
            let response = apply_grace_period(path, query.contains("verbose"), response);
            (response.status, response.body)
        };
        let unhealthy = "[+]ping ok\n[-]etcd failed: reason withheld\n[+]poststarthook/a ok\nlivez check failed\n";
        assert_eq!(request("/livez", "").await, (500, unhealthy.to_owned()));
        assert_eq!(request("/livez/etcd", "").await.0, 500);
        assert_eq!(request("/livez/poststarthook/a", "").await, (200, "ok".to_owned()));
        etcd.pass();
        assert_eq!(request("/livez", "").await, (200, "ok".to_owned()));
        let healthy = "[+]ping ok\n[+]etcd ok\n[+]poststarthook/a ok\nlivez check passed\n";
        assert_eq!(request("/livez", "verbose").await, (200, healthy.to_owned()));
        assert_eq!((request("/readyz", "").await.0, request("/healthz", "").await.0), (500, 500));
    }
}
