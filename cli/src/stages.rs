//! The order in which processes stop. A process stops before its dependencies, so workers can release their shard
//! leases.

/// Groups the processes into stages, in stop order.
pub(crate) fn shutdown_stages(names: &[String]) -> [Vec<String>; 3] {
    let mut stages = [const { Vec::new() }; 3];
    for name in names {
        let stage = match name.as_str() {
            "apiserver" => 1,
            // The API server sends its last audit events to the recorder.
            "nats" | "relay" | "recorder" => 2,
            name if name.starts_with("store-") => 2,
            _ => 0,
        };
        stages[stage].push(name.clone());
    }
    stages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_stops_after_its_clients() {
        let names = ["apiserver", "controllers", "nats", "recorder", "store-1", "kubelet-1"].map(str::to_owned);
        let [first, second, last] = shutdown_stages(&names);
        assert_eq!((first, second), (vec!["controllers".to_owned(), "kubelet-1".into()], vec!["apiserver".to_owned()]));
        assert_eq!(last, ["nats", "recorder", "store-1"]);
    }
}
