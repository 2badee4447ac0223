//! Tests the records required by DNS-Based Service Discovery 1.1.0. The numbers are its sections.

use crate::zone::PodNames;
use hickory_proto::rr::{Name, RecordType};

use super::objects::zone;

/// The expected results for a nonexistent name, and for a name without such a record.
const NXDOMAIN: &[&str] = &["NXDOMAIN"];
const NODATA: &[&str] = &["NODATA"];
/// The expected result for a name outside the cluster.
const FORWARDED: &[&str] = &["ELSEWHERE"];

/// Sends each query (`NAME TYPE`, where `@` stands for `.cluster.local.`) and compares the answers, each `NAME TTL IN
/// TYPE DATA`, with additional records after a `+`.
fn check(pod_names: PodNames, cases: &[(&str, &[&str])]) {
    let zone = zone(pod_names);
    let expand = |line: &str| line.replace('@', ".cluster.local.");
    for (question, expected) in cases {
        let question = expand(question);
        let (name, kind) = question.split_once(' ').unwrap();
        let kind: RecordType = kind.parse().unwrap();
        let actual = match zone.answer(&Name::from_ascii(name).unwrap(), kind) {
            None => vec!["ELSEWHERE".to_owned()],
            Some(answer) => {
                let mut actual: Vec<String> = answer.records.iter().map(ToString::to_string).collect();
                actual.extend(answer.additional.iter().map(|record| format!("+ {record}")));
                actual.extend(answer.outside.iter().map(|name| format!("-> {name}")));
                match answer.missing {
                    true => actual.push("NXDOMAIN".to_owned()),
                    false if actual.is_empty() => actual.push("NODATA".to_owned()),
                    false => {}
                }
                actual
            }
        };
        let expected: Vec<String> = expected.iter().map(|line| expand(line)).collect();
        assert_eq!(actual, expected, "{question}");
    }
}

#[test]
fn serves_the_schema_version() {
    // 2.2
    check(
        PodNames::Insecure,
        &[("dns-version@ TXT", &["dns-version@ 28800 IN TXT 1.1.0"]), ("dns-version@ A", NODATA)],
    );
}

#[test]
fn a_service_with_a_cluster_ip() {
    let both = ["+ both.default.svc@ 5 IN A 10.3.0.3", "+ both.default.svc@ 5 IN AAAA 2001:db8::3"];
    check(
        PodNames::Insecure,
        &[
            // 2.3.1
            ("kubernetes.default.svc@ A", &["kubernetes.default.svc@ 5 IN A 10.3.0.1"]),
            ("kubernetes.default.svc@ AAAA", NODATA),
            ("six.default.svc@ AAAA", &["six.default.svc@ 5 IN AAAA 2001:db8::1"]),
            ("six.default.svc@ A", NODATA),
            ("both.default.svc@ A", &["both.default.svc@ 5 IN A 10.3.0.3"]),
            ("both.default.svc@ AAAA", &["both.default.svc@ 5 IN AAAA 2001:db8::3"]),
            ("gone.default.svc@ A", NXDOMAIN),
            ("kubernetes.empty.svc@ A", NXDOMAIN),
            // 2.3.2
            (
                "_https._tcp.kubernetes.default.svc@ SRV",
                &[
                    "_https._tcp.kubernetes.default.svc@ 5 IN SRV 0 100 443 kubernetes.default.svc@",
                    "+ kubernetes.default.svc@ 5 IN A 10.3.0.1",
                ],
            ),
            (
                "_dns._udp.both.default.svc@ SRV",
                &["_dns._udp.both.default.svc@ 5 IN SRV 0 100 53 both.default.svc@", both[0], both[1]],
            ),
            ("_dns._tcp.both.default.svc@ SRV", NXDOMAIN),
            ("_https._tcp.kubernetes.default.svc@ A", NODATA),
            ("_tcp.kubernetes.default.svc@ SRV", NODATA),
            ("_udp.kubernetes.default.svc@ SRV", NXDOMAIN),
            // Unnamed ports have no SRV record.
            ("_._tcp.six.default.svc@ SRV", NXDOMAIN),
            ("_tcp.six.default.svc@ SRV", NXDOMAIN),
            // 2.3.3
            ("1.0.3.10.in-addr.arpa. PTR", &["1.0.3.10.in-addr.arpa. 5 IN PTR kubernetes.default.svc@"]),
            (
                "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa. PTR",
                &[
                    "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa. 5 IN PTR six.default.svc@",
                ],
            ),
            ("9.9.3.10.in-addr.arpa. PTR", FORWARDED),
            ("0.3.10.in-addr.arpa. PTR", FORWARDED),
        ],
    );
}

#[test]
fn a_headless_service() {
    check(
        PodNames::Insecure,
        &[
            // 2.4.1
            (
                "headless.default.svc@ A",
                &[
                    "headless.default.svc@ 5 IN A 10.4.0.100",
                    "headless.default.svc@ 5 IN A 10.4.0.101",
                    "headless.default.svc@ 5 IN A 10.4.0.102",
                ],
            ),
            ("headless.default.svc@ AAAA", &["headless.default.svc@ 5 IN AAAA 2001:db8::64"]),
            ("unready.default.svc@ A", NXDOMAIN),
            ("unready.default.svc@ SRV", NXDOMAIN),
            ("portless.default.svc@ A", &["portless.default.svc@ 5 IN A 10.4.0.120"]),
            ("my-pet.headless.default.svc@ A", &["my-pet.headless.default.svc@ 5 IN A 10.4.0.100"]),
            ("my-pet.headless.default.svc@ AAAA", &["my-pet.headless.default.svc@ 5 IN AAAA 2001:db8::64"]),
            ("my-pet-2.headless.default.svc@ AAAA", NODATA),
            ("10-4-0-102.headless.default.svc@ A", &["10-4-0-102.headless.default.svc@ 5 IN A 10.4.0.102"]),
            ("10-4-0-100.headless.default.svc@ A", NXDOMAIN),
            ("ill.headless.default.svc@ A", NXDOMAIN),
            ("going.headless.default.svc@ A", NXDOMAIN),
            // 2.4.2
            (
                "_https._tcp.headless.default.svc@ SRV",
                &[
                    "_https._tcp.headless.default.svc@ 5 IN SRV 0 33 8443 10-4-0-102.headless.default.svc@",
                    "_https._tcp.headless.default.svc@ 5 IN SRV 0 33 8443 my-pet.headless.default.svc@",
                    "_https._tcp.headless.default.svc@ 5 IN SRV 0 33 8443 my-pet-2.headless.default.svc@",
                    "+ 10-4-0-102.headless.default.svc@ 5 IN A 10.4.0.102",
                    "+ my-pet.headless.default.svc@ 5 IN A 10.4.0.100",
                    "+ my-pet.headless.default.svc@ 5 IN AAAA 2001:db8::64",
                    "+ my-pet-2.headless.default.svc@ 5 IN A 10.4.0.101",
                ],
            ),
            // 2.4.3
            ("100.0.4.10.in-addr.arpa. PTR", &["100.0.4.10.in-addr.arpa. 5 IN PTR my-pet.headless.default.svc@"]),
            // Many clients read only one name, and compare it with the Pod's own.
            (
                "101.0.4.10.in-addr.arpa. PTR",
                &[
                    "101.0.4.10.in-addr.arpa. 5 IN PTR my-pet-2.headless.default.svc@",
                    "101.0.4.10.in-addr.arpa. 5 IN PTR 10-4-0-101.both.default.svc@",
                ],
            ),
            ("102.0.4.10.in-addr.arpa. PTR", &["102.0.4.10.in-addr.arpa. 5 IN PTR 10-4-0-102.headless.default.svc@"]),
            ("103.0.4.10.in-addr.arpa. PTR", FORWARDED),
        ],
    );
}

#[test]
fn external_name_services() {
    let foo = "foo.default.svc@ 5 IN CNAME www.example.com.";
    let cycle = "ring.default.svc@ 5 IN CNAME ring.default.svc@";
    check(
        PodNames::Insecure,
        &[
            // 2.5
            ("foo.default.svc@ A", &[foo, "-> www.example.com."]),
            ("foo.default.svc@ AAAA", &[foo, "-> www.example.com."]),
            ("foo.default.svc@ CNAME", &[foo]),
            ("bar.foo.default.svc@ A", NXDOMAIN),
            ("_http._tcp.foo.default.svc@ SRV", NXDOMAIN),
            (
                "inner.default.svc@ A",
                &["inner.default.svc@ 5 IN CNAME kubernetes.default.svc@", "kubernetes.default.svc@ 5 IN A 10.3.0.1"],
            ),
            // The response code is that of the last name in the chain (RFC 6604).
            ("nowhere.default.svc@ A", &["nowhere.default.svc@ 5 IN CNAME gone.default.svc@", "NXDOMAIN"]),
            ("ring.default.svc@ A", &[cycle; 8]),
            // An external name that looks like an IP address is not resolved (see Kubernetes' Service documentation).
            ("digits.default.svc@ A", NXDOMAIN),
        ],
    );
}

/// Names are case-insensitive (2.1), and the query's case is preserved.
#[test]
fn names_are_case_insensitive() {
    check(
        PodNames::Insecure,
        &[
            ("KuberNetes.Default.SVC.Cluster.LOCAL. A", &["KuberNetes.Default.SVC.Cluster.LOCAL. 5 IN A 10.3.0.1"]),
            ("My-Pet.headless.default.svc@ A", &["My-Pet.headless.default.svc@ 5 IN A 10.4.0.100"]),
            ("1.0.3.10.IN-ADDR.ARPA. PTR", &["1.0.3.10.IN-ADDR.ARPA. 5 IN PTR kubernetes.default.svc@"]),
        ],
    );
}

/// Empty non-terminals exist (RFC 8020), and there are no wildcards.
#[test]
fn empty_non_terminals_exist() {
    let soa = "cluster.local. 5 IN SOA ns.dns@ hostmaster@ 1 7200 1800 86400 5";
    check(
        PodNames::Insecure,
        &[
            ("cluster.local. SOA", &[soa]),
            ("cluster.local. NS", &["cluster.local. 5 IN NS ns.dns@", "+ ns.dns@ 5 IN A 10.3.0.10"]),
            ("cluster.local. A", NODATA),
            ("ns.dns@ A", &["ns.dns@ 5 IN A 10.3.0.10"]),
            ("dns@ A", NODATA),
            ("svc@ A", NODATA),
            ("default.svc@ A", NODATA),
            ("empty.svc@ A", NODATA),
            ("gone.svc@ A", NXDOMAIN),
            ("other@ A", NXDOMAIN),
            ("*.default.svc@ A", NXDOMAIN),
            ("kubernetes.*.svc@ A", NXDOMAIN),
            ("*.headless.default.svc@ A", NXDOMAIN),
            ("a.b.c.kubernetes.default.svc@ A", NXDOMAIN),
            ("www.example.com. A", FORWARDED),
            ("local. A", FORWARDED),
            ("notcluster.local. A", FORWARDED),
        ],
    );
}

#[test]
fn pods_by_address() {
    let existing = ("10-4-0-100.default.pod@ A", &["10-4-0-100.default.pod@ 5 IN A 10.4.0.100"][..]);
    let other = ("10-4-0-9.default.pod@ A", &["10-4-0-9.default.pod@ 5 IN A 10.4.0.9"][..]);
    let common = [("default.pod@ A", NODATA), ("10-4-0-100.gone.pod@ A", NXDOMAIN), ("pet.default.pod@ A", NXDOMAIN)];
    check(PodNames::Insecure, &[existing, other, ("10-4-0-100.default.pod@ AAAA", NODATA)]);
    check(PodNames::Verified, &[existing, (other.0, NXDOMAIN), ("10-4-0-100.empty.pod@ A", NXDOMAIN)]);
    check(PodNames::Disabled, &[(existing.0, NXDOMAIN)]);
    for pod_names in [PodNames::Insecure, PodNames::Verified, PodNames::Disabled] {
        check(pod_names, &common);
    }
}
