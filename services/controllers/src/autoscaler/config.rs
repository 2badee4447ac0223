//! The autoscaler's flags, with kube-controller-manager's names and defaults.

use std::time::Duration;

use trireme_service::args::parse_duration;

#[derive(Debug, Clone, Copy, clap::Args)]
#[group(id = "autoscaler")]
pub(crate) struct Config {
    /// How often each HorizontalPodAutoscaler is evaluated.
    #[arg(long = "horizontal-pod-autoscaler-sync-period", value_name = "DURATION", default_value = "15s",
        value_parser = parse_period)]
    pub(super) sync_period: Duration,
    /// Default stabilization window for scaling down: the highest recommendation within this window is used.
    #[arg(long = "horizontal-pod-autoscaler-downscale-stabilization", value_name = "DURATION", default_value = "5m",
        value_parser = parse_duration)]
    pub(super) downscale_stabilization: Duration,
    /// Minimum relative deviation of a metric from its target that triggers scaling.
    #[arg(long = "horizontal-pod-autoscaler-tolerance", value_name = "RATIO", default_value_t = 0.1,
        value_parser = parse_tolerance)]
    pub(super) tolerance: f64,
    /// Period after a Pod starts during which its CPU samples count only if they were taken while it was ready.
    #[arg(long = "horizontal-pod-autoscaler-cpu-initialization-period", value_name = "DURATION", default_value = "5m",
        value_parser = parse_duration)]
    pub(super) cpu_initialization_period: Duration,
    /// A Pod that became unready within this time of its start is treated as never having been ready.
    #[arg(long = "horizontal-pod-autoscaler-initial-readiness-delay", value_name = "DURATION", default_value = "30s",
        value_parser = parse_duration)]
    pub(super) initial_readiness_delay: Duration,
}

fn parse_period(text: &str) -> Result<Duration, String> {
    let period = parse_duration(text)?;
    if period.is_zero() { Err("must be greater than 0".to_owned()) } else { Ok(period) }
}

fn parse_tolerance(text: &str) -> Result<f64, String> {
    let ratio = text.parse().ok().filter(|ratio: &f64| ratio.is_finite() && *ratio >= 0.0);
    ratio.ok_or_else(|| "must be a non-negative number".to_owned())
}

#[cfg(test)]
impl Default for Config {
    fn default() -> Self {
        <crate::Config as clap::Parser>::parse_from(["controllers"]).autoscaler
    }
}
