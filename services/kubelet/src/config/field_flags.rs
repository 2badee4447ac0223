//! Flags that upstream has deprecated in favor of fields of the KubeletConfiguration.

use super::file::File;

/// Each flag overrides the field of the same name.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct FieldFlags {
    #[arg(long, hide = true)]
    container_log_max_files: Option<usize>,
    #[arg(long, hide = true)]
    container_log_max_size: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_debugging_handlers: Option<bool>,
    #[arg(long = "fail-cgroupv1", hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    fail_cgroup_v1: Option<bool>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    fail_swap_on: Option<bool>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    local_storage_capacity_isolation: Option<bool>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    make_iptables_util_chains: Option<bool>,
    #[arg(long, hide = true)]
    max_open_files: Option<u64>,
    #[arg(long, hide = true, allow_negative_numbers = true)]
    node_status_max_images: Option<i64>,
    #[arg(long, hide = true, allow_negative_numbers = true)]
    pods_per_core: Option<i64>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    register_node: Option<bool>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    seccomp_default: Option<bool>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    serialize_image_pulls: Option<bool>,
    #[arg(long, hide = true)]
    sync_frequency: Option<String>,
    #[arg(long, hide = true)]
    volume_stats_agg_period: Option<String>,
}

impl FieldFlags {
    pub(super) fn apply(self, mut file: File) -> File {
        file.container_log_max_files = self.container_log_max_files.or(file.container_log_max_files);
        file.container_log_max_size = self.container_log_max_size.or(file.container_log_max_size);
        file.enable_debugging_handlers = self.enable_debugging_handlers.or(file.enable_debugging_handlers);
        file.fail_cgroup_v1 = self.fail_cgroup_v1.unwrap_or(file.fail_cgroup_v1);
        file.fail_swap_on = self.fail_swap_on.unwrap_or(file.fail_swap_on);
        file.resources.local_storage_capacity_isolation =
            self.local_storage_capacity_isolation.or(file.resources.local_storage_capacity_isolation);
        file.make_iptables_util_chains = self.make_iptables_util_chains.or(file.make_iptables_util_chains);
        file.max_open_files = self.max_open_files.unwrap_or(file.max_open_files);
        file.node_status_max_images = self.node_status_max_images.or(file.node_status_max_images);
        file.pods_per_core = self.pods_per_core.unwrap_or(file.pods_per_core);
        file.register_node = self.register_node.or(file.register_node);
        file.seccomp_default = self.seccomp_default.unwrap_or(file.seccomp_default);
        file.serialize_image_pulls = self.serialize_image_pulls.or(file.serialize_image_pulls);
        file.sync_frequency = self.sync_frequency.or(file.sync_frequency);
        file.volume_stats_agg_period = self.volume_stats_agg_period.or(file.volume_stats_agg_period);
        file
    }
}
