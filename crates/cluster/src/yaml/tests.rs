//! The specification as people write it, and the errors for their mistakes.

use crate::Spec;

fn error(text: &str) -> String {
    format!("{:#}", Spec::parse(text).expect_err(text))
}

#[test]
fn empty_sections_lists_and_documents_change_nothing() {
    for text in [
        "version: 1\napi:\n#  address: 192.0.2.100\n",
        "version: 1\napi: null\nnetwork: ~\ncontainerd:\ncomponents:\nset:\n#  - kubelet.max-pods=50\n",
        "version: 1\napi:\n  names:\ncontainerd:\n  runtimeHandlers:\ncomponents:\n  disable:\n",
        "---\nversion: 1\n",
        "version: 1\n---\n",
        "# a\n---\n# b\n---\nversion: 1\n...\n---\n# c\n---",
        "\u{feff}---\r\nversion: 1\r\napi:\r\n---\r\n",
        "{\n\t\"version\": 1,\n\t\"api\": null\n}",
    ] {
        assert_eq!(Spec::parse(text).expect(text), Spec::default());
    }
}

#[test]
fn scalars_anchors_and_merges_are_read_as_the_parser_reads_them() {
    for text in [
        "zone: 007\nimages: 1.10\napi: {names: [true, 1e3, 0x10, no]}",
        "nodes: '3'\nregistry: 0x1388\nconsole: no\ningress: 'true'\nstoreMembers:\notlp: ~",
        "zone: &a rack\napi: {<<: {port: 1, names: [*a]}, port: 2}",
        "zone: !!str 1\nnetwork: {proxyMode: {iptables: ~}}\ncomponents: {disable: ['', dns]}",
        "set:\n- >-\n  kubelet.max-pods=50\n",
    ] {
        let text = format!("version: 1\n{text}");
        let options = serde_saphyr::options! { coerce_quoted_scalars: true };
        assert_eq!(Spec::parse(&text).expect(&text), serde_saphyr::from_str_with_options(&text, options).unwrap());
    }
    assert_eq!(Spec::parse("version: 1\nzone: 1e999").unwrap().zone.as_deref(), Some("1e999"));
}

#[test]
fn a_mistake_in_a_field_names_its_line_and_path() {
    for (lines, expected) in [
        ("controllers: two", "line 2: controllers: expected an integer from 1 to 16"),
        ("nodes: 101", "line 2: nodes: expected an integer from 0 to 100"),
        ("nodes:\n\n# a\nzone: a", "line 2: nodes: expected an integer from 0 to 100"),
        ("storeMembers: three", "line 2: storeMembers: expected 1, 3 or 5"),
        ("console: maybe", "line 2: console: expected true or false"),
        ("registry: true", "line 2: registry: expected a port number"),
        ("otlp: localhost:4317", "line 2: otlp: expected an http or https URL, such as http://127.0.0.1:4317"),
        ("api:\n  port:6443", "line 3: api: expected fields in the form `NAME: VALUE`"),
        ("api:\n  names: a", "line 3: api.names: expected a list"),
        ("api: {address: 192.0.2.1/24}", "line 2: api.address: expected an IPv4 address, such as 192.0.2.100"),
        ("network: {proxyMode: ipvs}", "line 2: network.proxyMode: expected nftables or iptables"),
        (
            "network: {loadBalancerPool: 10.0.0.9-1}",
            "line 2: network.loadBalancerPool: the range ends before it starts",
        ),
        (
            "components:\n  disable:\n  - dns\n  - kubelet",
            "line 5: components.disable[1]: expected network, proxy, dns or cloud-controller",
        ),
        (
            "containerd: {runtimeHandlers: [runc=x]}",
            "line 2: containerd.runtimeHandlers[0]: the runc handler is built in",
        ),
        ("set:\n- apiserver.token: s3cret", "line 3: set[0]: expected a string"),
        ("zone: &a s3cret\nconsole: *a", "line 3: console: expected true or false"),
        ("zone: a\nzone: b", "line 3: the field `zone` appears twice"),
        ("version: 1", "line 2: the field `version` appears twice"),
        ("api:\n  port: 1\n  'port': 2", "line 4: the field `api.port` appears twice"),
        ("node: 2", "line 2: unknown field `node`; did you mean `nodes`?"),
        ("metrics_server: false", "line 2: unknown field `metrics_server`; did you mean `metricsServer`?"),
        (
            "network:\n  ipFamily: dual\n  podCidr: a",
            "line 4: unknown field `network.podCidr`; did you mean `podCIDR`?",
        ),
        ("api: {colour: red}", "line 2: unknown field `api.colour`; expected port, names or address"),
        ("api: {apiserver.token=s3cret}", "line 2: unknown field in `api`; expected port, names or address"),
        ("api: {[s3cret]: 1}", "line 2: unknown field in `api`; expected port, names or address"),
        ("---\n---\nnodes: 2", "line 4: a second document is not allowed; remove the `---` before this line"),
    ] {
        assert_eq!(error(&format!("version: 1\n{lines}\n")), expected);
    }
    assert_eq!(error("---\n---\nversion: 1\nnodes: a"), "line 4: nodes: expected an integer from 0 to 100");
    assert_eq!(error("# a\n- version: 1"), "line 2: expected fields in the form `NAME: VALUE`");
    assert_eq!(error("---\n# a\n---\n"), "the specification needs `version: 1`");
}

#[test]
fn a_syntax_error_names_its_position_and_quotes_nothing() {
    for (lines, line, expected) in [
        ("api:\n\tport: 1", 3, "YAML does not allow a tab here; use spaces"),
        ("api:\n  port: 1\n\tnames: []", 4, "YAML does not allow a tab here; use spaces"),
        ("set:\n\t- a.b=s3cret", 3, "YAML does not allow a tab here; use spaces"),
        ("set: ['a.b=s3cret]", 2, "a quote is not closed"),
        ("set: [a.b=s3cret", 2, "the brackets do not match"),
        ("set: [\"a.b=\\s3cret\"]", 2, "use single quotes"),
        ("api: {names: [*.s3cret.example]}", 2, "a value that starts with `*` needs quotes, unless it names an anchor"),
        ("nodes: 2\n  zone: s3cret", 3, "quote a value with special characters"),
    ] {
        let error = error(&format!("version: 1\n{lines}\n"));
        assert!(error.starts_with(&format!("line {line}, column ")) && error.ends_with(expected), "{lines}: {error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
}
