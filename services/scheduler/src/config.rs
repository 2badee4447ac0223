//! The scheduler's flags.

use std::net::IpAddr;
use std::time::Duration;

use trireme_client::ClientArgs;
use trireme_service::CommonArgs;

/// The scheduler's flags.
#[derive(Debug, Clone, clap::Parser)]
#[command(name = "trireme-scheduler", about = "Assigns Pods to nodes.", disable_version_flag = true)]
pub struct Config {
    /// Flags that all services share.
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    /// The connection to the API server.
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Ignored: leader election is always enabled.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true, action = clap::ArgAction::Set)]
    pub(crate) leader_elect: bool,
    /// Duration of the leader's lease: how long after its last renewal another scheduler takes over.
    #[arg(long, value_name = "DURATION", default_value = "10s",
        value_parser = trireme_service::args::parse_duration)]
    pub(crate) lease_duration: Duration,
    /// The listener for the health and metrics endpoints.
    #[command(flatten)]
    pub(crate) serving: trireme_service::ServingArgs,
    /// Port for the health and metrics endpoints; 0 disables them.
    #[arg(long, value_name = "PORT", default_value_t = 10259)]
    pub(crate) secure_port: u16,
    /// Schedule the Pods with this spec.schedulerName.
    #[arg(long, value_name = "NAME", default_value = "default-scheduler")]
    pub(crate) scheduler_name: String,
    /// Maximum age of a write whose trace a scheduling attempt joins; an older one is only linked.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = trireme_service::args::parse_duration)]
    pub(crate) trace_window: Duration,
    /// Address at which Pods can scrape the metrics while a monitoring Service selects this component; 0.0.0.0 uses the
    /// source address of the default route. Without it, such a Service does not find this instance.
    #[arg(long, value_name = "IP")]
    pub(crate) metrics_advertise_address: Option<IpAddr>,
    /// Grow NodePools for unschedulable Pods, and shrink them by their idle nodes.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) node_pools: Option<bool>,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn accepts_upstream_flags() {
        let config = Config::parse_from([
            "x",
            "--leader-elect=false",
            "--secure-port=0",
            "--kubeconfig=f",
            "--lease-duration=5s",
        ]);
        assert!(!config.leader_elect);
        assert_eq!(config.lease_duration, Duration::from_secs(5));
        assert!(Config::parse_from(["x", "--leader-elect"]).leader_elect);
    }

    /// As `getSchedulerCommand` of kubeadm 1.37 writes them.
    #[test]
    fn accepts_kubeadm_flags() {
        let config = Config::parse_from([
            "kube-scheduler",
            "--authentication-kubeconfig=/etc/kubernetes/scheduler.conf",
            "--authorization-kubeconfig=/etc/kubernetes/scheduler.conf",
            "--bind-address=127.0.0.1",
            "--kubeconfig=/etc/kubernetes/scheduler.conf",
            "--leader-elect=true",
        ]);
        assert!(config.serving.delegation.is_configured() && !config.serving.delegation.authentication_skip_lookup);
        assert_eq!(config.serving.delegation.authorization_always_allow_paths, ["/healthz", "/readyz", "/livez"]);
    }
}
