//! Warns about conflicting container ports.

use crate::check::JsonField;

/// Checks the ports of all containers.
pub(super) fn check(containers: &[JsonField<'_>], warnings: &mut Vec<String>) {
    let ports: Vec<JsonField<'_>> = containers.iter().flat_map(|container| container.list("ports")).collect();
    for (i, port) in ports.iter().enumerate() {
        if !port.str("hostIP").is_empty() && port.int("hostPort") == 0 {
            warnings.push(format!("{}: hostIP set without hostPort: {}", port.path, go_format(port)));
        }
        for other in ports[..i].iter().filter(|other| port_key(other) == port_key(port)) {
            if let Some(kind) = conflict(port, other) {
                warnings.push(format!("{}: {kind} port definition with {}", port.path, other.path));
            }
        }
    }
    for (i, port) in ports.iter().enumerate() {
        let name = port.str("name");
        let first = ports[..i].iter().find(|other| !name.is_empty() && other.str("name") == name);
        if let Some(first) = first {
            warnings.push(format!(
                "{}: duplicate port name {} with {first}, services and probes that select ports by name will use {first}",
                port.path,
                trireme_machinery::go::quote(name),
                first = first.path
            ));
        }
    }
}

fn port_key<'a>(port: &JsonField<'a>) -> (i64, &'a str) {
    (port.int("containerPort"), port.str("protocol"))
}

fn conflict(port: &JsonField<'_>, other: &JsonField<'_>) -> Option<&'static str> {
    let (ip, other_ip) = (port.str("hostIP"), other.str("hostIP"));
    let (host_port, other_port) = (port.int("hostPort"), other.int("hostPort"));
    if ip == other_ip && host_port == other_port {
        Some("duplicate")
    } else if host_port == 0 || other_port == 0 {
        Some("overlapping")
    } else if host_port == other_port && ip.is_empty() != other_ip.is_empty() {
        Some("dangerously ambiguous")
    } else {
        None
    }
}

/// A port as Go prints its struct.
fn go_format(port: &JsonField<'_>) -> String {
    format!(
        "{{Name:{} HostPort:{} ContainerPort:{} Protocol:{} HostIP:{}}}",
        port.str("name"),
        port.int("hostPort"),
        port.int("containerPort"),
        port.str("protocol"),
        port.str("hostIP")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ports_are_compared_across_containers() {
        let pod = json!({"spec": {"containers": [
            {"ports": [{"name": "a", "containerPort": 1, "protocol": "TCP"}]},
            {"ports": [
                {"name": "a", "containerPort": 1, "protocol": "TCP", "hostIP": "1.2.3.4"},
                {"containerPort": 1, "protocol": "TCP", "hostPort": 5},
                {"containerPort": 1, "protocol": "UDP", "hostPort": 5},
            ]},
        ]}});
        let mut warnings = Vec::new();
        check(&JsonField::field(&pod, "spec").list("containers"), &mut warnings);
        assert_eq!(
            warnings,
            [
                "spec.containers[1].ports[0]: hostIP set without hostPort: {Name:a HostPort:0 ContainerPort:1 Protocol:TCP \
                 HostIP:1.2.3.4}",
                "spec.containers[1].ports[0]: overlapping port definition with spec.containers[0].ports[0]",
                "spec.containers[1].ports[1]: overlapping port definition with spec.containers[0].ports[0]",
                "spec.containers[1].ports[1]: overlapping port definition with spec.containers[1].ports[0]",
                "spec.containers[1].ports[0]: duplicate port name \"a\" with spec.containers[0].ports[0], services and \
                 probes that select ports by name will use spec.containers[0].ports[0]",
            ]
        );
    }
}
