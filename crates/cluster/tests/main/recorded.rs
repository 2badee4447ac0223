//! The files in `tests/plans` were first read from the processes that the previous launcher started. A change to them
//! restarts those processes in every cluster that is upgraded.

use trireme_cluster::{Container, Machine, Node, Process, Role, Spec, Worker, plan};

use crate::machines::{host, machine, node, spec};

/// The processes and their sorted flags, with names in place of the assigned ports.
fn render(spec: &Spec, machine: &Machine) -> String {
    let name_ports = |argument: &String| {
        let ports = machine.ports.iter().filter(|(_, port)| **port >= 20_000);
        ports.fold(argument.clone(), |text, (name, port)| text.replace(&port.to_string(), &format!("{{{name}}}")))
    };
    let mut processes = plan(spec, machine).unwrap().processes;
    processes.sort_by(|a, b| a.name.cmp(&b.name));
    let mut text = String::new();
    for Process { name, binary, arguments, namespace, niceness, .. } in processes {
        text += &format!("{name}: {}", binary.display());
        text.extend((niceness != 0).then(|| format!(", niceness {niceness}")));
        text.extend(namespace.map(|namespace| format!(", in {namespace}")));
        let mut arguments = Vec::from_iter(arguments.iter().map(name_ports));
        arguments.sort();
        text.extend(arguments.iter().map(|argument| format!("\n  {argument}")));
        text += "\n";
    }
    text
}

#[track_caller]
fn assert_plan(spec: &Spec, machine: &Machine, expected: &str) {
    let actual = render(spec, machine);
    let difference = actual.lines().zip(expected.lines()).find(|(actual, expected)| actual != expected);
    assert!(actual == expected, "first difference: {difference:?}\n{actual}");
}

#[test]
fn a_control_plane_without_nodes() {
    let spec = spec("nodes: 0");
    assert_plan(&spec, &host(&spec), include_str!("../plans/control-plane.txt"));
}

#[test]
fn a_host_with_two_nodes_and_most_options() {
    let spec = spec(
        "nodes: 2\nstoreMembers: 3\ncontrollers: 2\notlp: http://127.0.0.1:4317\nnetwork: {proxyMode: iptables}\n\
         defaultStorageClass: false\nset: [kubelet.max-pods=50]",
    );
    assert_plan(&spec, &host(&spec), include_str!("../plans/two-nodes.txt"));
}

#[test]
fn a_joined_node() {
    let mut worker = Worker::new("https://192.0.2.1:6443".to_owned(), [10, 96, 0, 10].into());
    worker.resources_endpoint = Some("https://192.0.2.1:6444".to_owned());
    let mut machine = machine(Role::Worker(worker));
    machine.nodes.insert(1, node(1, "east", [192, 0, 2, 2].into()));
    assert_plan(&spec(""), &machine, include_str!("../plans/joined-node.txt"));
}

#[test]
fn a_node_in_a_container() {
    let container = Container {
        resources_endpoint: Some("https://192.0.2.99:6444".to_owned()),
        has_cloud_controller: true,
        has_network_identity: true,
    };
    let mut machine = machine(Role::Container(container));
    (machine.id, machine.pki) = (String::new(), "/pki".into());
    let socket = "/run/containerd/containerd.sock".into();
    let mut node =
        Node::new("node-1".to_owned(), [192, 0, 2, 17].into(), "/state".into(), socket, "/trireme".to_owned());
    node.resolv_conf = Some("/state/resolv.conf".into());
    machine.nodes.insert(1, node);
    assert_plan(&spec(""), &machine, include_str!("../plans/container.txt"));
}

#[test]
fn custom_ranges_replace_the_defaults_everywhere() {
    let spec =
        spec("nodes: 2\napi: {names: [api.example]}\nnetwork: {podCIDR: 172.20.0.0/16, serviceCIDR: 172.21.0.0/20}");
    let plan = plan(&spec, &host(&spec)).unwrap();
    let text = format!("{plan:?}");
    assert!(!text.contains("10.244.") && !text.contains("10.96.") && text.contains("--cluster-dns=172.21.0.10"));
    let serving = plan.issued().find(|identity| identity.file == "apiserver").unwrap();
    assert!(["api.example", "172.21.0.1"].iter().all(|name| serving.addresses.iter().any(|other| other == name)));
}
