//! Single-field rules that no golden record covers.

use serde_json::{Value, json};

use super::{WriteResult, context, create, stored};
use crate::validation::merge_json;

fn pod(change: Value) -> Value {
    merge_json(&json!({"spec": {"containers": [{"name": "c", "image": "i"}]}}), &change)
}

fn warnings(written: &WriteResult) -> String {
    written.kind.warnings(&written.object, None, &context()).join("\n")
}

#[test]
fn ambiguous_addresses_may_be_kept_but_not_added() {
    let policy = |cidr| json!({"spec": {"ingress": [{"from": [{"ipBlock": {"cidr": cidr}}]}]}});
    let service = |ip| json!({"spec": {"ports": [{"port": 1}], "externalIPs": [ip]}});
    for (kind, object, expected, warning) in [
        ("NetworkPolicy", policy("10.0.0.1/8"), "bits set beyond the prefix", r#""10.0.0.0/8" or "10.0.0.1/32"?"#),
        ("NetworkPolicy", policy("10.0.0.0/08"), "leading 0s in IP or prefix length", r#"use "10.0.0.0/8""#),
        ("NetworkPolicy", policy("::ffff:10.0.0.0/104"), "IPv4-mapped", r#"use "10.0.0.0/8""#),
        ("Service", service("010.0.0.1"), "must not have leading 0s", r#"use "10.0.0.1""#),
        ("Service", service("::ffff:10.0.0.1"), "IPv4-mapped", r#"use "10.0.0.1""#),
    ] {
        create(kind, object.clone()).assert_rejected(expected);
        stored(kind, json!({})).patch("", object.clone()).assert_rejected(expected);
        assert!(warnings(&stored(kind, object).spec(json!({})).assert_accepted()).contains(warning), "{warning}");
    }
    create("Endpoints", json!({"subsets": [{"addresses": [{"ip": "::ffff:127.0.0.1"}]}]})).assert_rejected("loopback");
}

#[test]
fn an_invalid_spec_is_rejected() {
    let limits = |limit| json!({"limits": [limit]});
    let device = |device| json!({"devices": [device]});
    let sysctls = json!({"sysctls": [{"name": "net/core/somaxconn"}]});
    let capacity = json!({"value": "9", "requestPolicy": {"default": "2", "validRange": {"min": "1", "step": "2"}}});
    let init = json!([{"resources": {"requests": {"cpu": "2"}}}]);
    for (kind, spec, expected) in [
        ("Pod", json!({"hostNetwork": true, "securityContext": sysctls}), "when 'hostNetwork' is true"),
        ("Pod", json!({"overhead": {"hugepages-2Mi": "3Mi"}}), "3Mi is not positive integer multiple of hugepages-2Mi"),
        ("Pod", json!({"resources": {"requests": {"cpu": "1"}}, "initContainers": init}), "container requests of 2"),
        ("Pod", json!({"volumes": [{"iscsi": {"iqn": "iqn.2026-01.a"}}]}), "must be valid format"),
        ("LimitRange", limits(json!({"type": "PersistentVolumeClaim"})), "either minimum or maximum storage"),
        ("LimitRange", limits(json!({"maxLimitRequestRatio": {"cpu": "500m"}})), "ratio 500m is less than 1"),
        ("ResourceQuota", json!({"hard": {"cpu": "1"}, "scopes": ["BestEffort"]}), "scope applied to resource"),
        ("ResourceQuota", json!({"hard": {"storage": "1"}}), "must be a standard resource for quota"),
        ("Deployment", json!({"strategy": {"type": "A"}}), r#"{"Type":"A","RollingUpdate":null}"#),
        ("DeviceClass", json!({"extendedResourceName": "cpu"}), "a name must be a domain-prefixed path"),
        ("ResourceSlice", device(json!({"attributes": {"a": {"version": "1.02.3"}}})), "semver.org"),
        ("ResourceSlice", device(json!({"allowMultipleAllocations": true, "capacity": {"a": capacity}})), "step (2)"),
        ("VolumeAttachment", json!({"source": {"inlineVolumeSpec": {}}}), "csi: Required value"),
    ] {
        create(kind, json!({"spec": spec})).assert_rejected(expected);
    }
    create("StatefulSet", json!({"metadata": {"name": "a.b"}})).assert_rejected("must not contain dots");
}

#[test]
fn validates_seccomp_and_apparmor_annotations() {
    let (seccomp, app_armor) =
        ("seccomp.security.alpha.kubernetes.io/pod", "container.apparmor.security.beta.kubernetes.io/c");
    let spec = json!({"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}});
    let annotated = |key: &str, profile: &str| pod(json!({"metadata": {"annotations": {key: profile}}, "spec": spec}));
    create("Pod", annotated(seccomp, "unconfined")).assert_rejected("seccomp type in annotation and field must match");
    create("Pod", annotated(seccomp, "localhost/../a")).assert_rejected("must not contain '..'");
    create("Pod", annotated(app_armor, "a")).assert_rejected(r#"invalid AppArmor profile name: "a""#);
    let submitted = annotated(app_armor, "unconfined");
    let kind = create("Pod", submitted.clone()).assert_accepted().kind;
    assert!(kind.hooks.warnings_before_create(&submitted)[0].contains("deprecated since v1.30"));
}

#[test]
fn pod_status_is_validated_against_the_spec() {
    let pod = create("Pod", pod(json!({}))).assert_accepted();
    let container = |key: &str, value| json!({"containerStatuses": [{"name": "c", key: value}]});
    for (status, expected) in [
        (json!({"resourceClaimStatuses": [{"name": "a"}]}), "an entry in `spec.resourceClaims`"),
        (json!({"extendedResourceClaimStatus": {}}), "at least one request mapping is required"),
        (container("user", json!({"linux": {"uid": -1}})), "must be between 0 and 4294967295"),
        (container("allocatedResourcesStatus", json!([{"name": "a/b"}])), "the container's resource requests"),
    ] {
        pod.status(status).assert_rejected(expected);
    }
    let written = pod.status(json!({"podIP": "2001:DB8::1"})).assert_accepted();
    assert!(pod.kind.strategies["status"].warnings(&written.object)[0].contains("RFC 5952"));
}

#[test]
fn warns_about_a_mismatched_tls_key() {
    let [pair, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap());
    for (key, warning) in [
        (pair.signing_key.serialize_pem(), ""),
        (other.signing_key.serialize_pem(), "tls: private key does not match public key"),
        (pair.cert.pem(), "tls: found a certificate rather than a key in the PEM for the private key"),
        ("a".to_owned(), "tls: failed to find any PEM data in key input"),
    ] {
        let secret = json!({"type": "kubernetes.io/tls", "stringData": {"tls.crt": pair.cert.pem(), "tls.key": key}});
        assert_eq!(warnings(&create("Secret", secret).assert_accepted()), warning);
    }
}

#[test]
fn existing_schedule_may_keep_its_tz_prefix() {
    let template = pod(json!({"spec": {"restartPolicy": "Never"}}));
    let job = json!({"template": template, "completionMode": "Indexed", "completions": 100_001, "parallelism": 10_001});
    let object = json!({"spec": {"schedule": "TZ=UTC * * * * *", "jobTemplate": {"spec": job}}});
    create("CronJob", object.clone()).assert_rejected("use timeZone field instead");
    let updated = stored("CronJob", object).spec(json!({"suspend": true})).assert_accepted();
    updated.spec(json!({"timeZone": "UTC"})).assert_rejected("cannot use both");
    let warnings = warnings(&updated);
    assert!(warnings.contains("spec.jobTemplate.spec: In Indexed Jobs") && warnings.contains("cannot use TZ"));
}

#[test]
fn an_update_is_validated_like_a_new_object() {
    let class = stored("RuntimeClass", json!({"handler": "a"}));
    class
        .patch("", json!({"overhead": {"podFixed": {"pods": "1"}}}))
        .assert_rejected("a standard resource for containers");
    class.patch("", json!({"handler": "b"})).assert_rejected("handler: Invalid value: null: field is immutable");
    stored("CSIStorageCapacity", json!({}))
        .patch("", json!({"capacity": "-1"}))
        .assert_rejected("greater than or equal to 0");
}

#[test]
fn volume_source_and_node_affinity_are_immutable() {
    let affinity =
        |key| json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "Exists"}]}]}});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1"}, "local": {"path": "/a"}});
    let volume = stored("PersistentVolume", json!({"spec": spec}))
        .spec(json!({"nodeAffinity": affinity("beta.kubernetes.io/os")}));
    volume.spec(json!({"nodeAffinity": affinity("kubernetes.io/os")})).assert_accepted();
    volume.spec(json!({"nodeAffinity": affinity("a")})).assert_rejected("except for updating from beta label to GA");
    volume.spec(json!({"rbd": {"image": "a"}})).assert_rejected("+  \"RBDImage\": \"a\",\n");
}

#[test]
fn disabling_node_port_allocation_keeps_existing_ports() {
    let service =
        stored("Service", json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 1, "nodePort": 30_001}]}}));
    let changed = service.spec(json!({"allocateLoadBalancerNodePorts": false})).assert_accepted();
    assert_eq!(changed.object["spec"]["ports"][0]["nodePort"], 30_001);
}

#[test]
fn claim_template_type_meta_is_normalized() {
    let stateful_set = |claim| stored("StatefulSet", json!({"spec": {"volumeClaimTemplates": [claim]}})).object;
    assert_eq!(stateful_set(json!({})), stateful_set(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim"})));
}
