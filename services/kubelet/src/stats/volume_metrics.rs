//! The `kubelet_volume_stats_*` series of `/metrics`.

use super::exposition::{Exposition, gauge};
use super::model::VolumeStats;
use std::collections::BTreeMap;

/// One series for each claim, however many Pods mount it.
pub(crate) fn render(volumes: &[VolumeStats]) -> String {
    let claimed = volumes.iter().filter_map(|volume| Some((volume.claim_ref.as_ref()?, volume.fs)));
    let claims: BTreeMap<_, _> = claimed.map(|(claimed, fs)| ((&claimed.namespace, &claimed.claim), fs)).collect();
    let mut out = Exposition::default();
    for ((namespace, claim), fs) in claims {
        let labels = [("namespace", namespace.as_str()), ("persistentvolumeclaim", claim.as_str())];
        for (family, value) in [
            (gauge("kubelet_volume_stats_capacity_bytes", "[ALPHA] Capacity of the volume"), fs.capacity_bytes),
            (
                gauge("kubelet_volume_stats_available_bytes", "[ALPHA] Bytes available in the volume"),
                fs.available_bytes,
            ),
            (gauge("kubelet_volume_stats_used_bytes", "[ALPHA] Bytes used in the volume"), fs.used_bytes),
            (gauge("kubelet_volume_stats_inodes", "[ALPHA] Inodes of the volume"), fs.inodes),
            (gauge("kubelet_volume_stats_inodes_free", "[ALPHA] Free inodes in the volume"), fs.inodes_free),
            (gauge("kubelet_volume_stats_inodes_used", "[ALPHA] Inodes used in the volume"), fs.inodes_used),
        ] {
            out.add(family, &labels, value as f64, None);
        }
    }
    out.finish()
}
