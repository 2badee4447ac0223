//! The documented constraints of each built-in signer. No I/O.

use std::collections::BTreeSet;

use trireme_pki::{Name, Request, Usage};

/// A signer whose certificates the API server or a kubelet's clients trust.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signer {
    /// For clients of the API server.
    Client,
    /// For kubelets as clients of the API server.
    KubeletClient,
    /// For kubelets' serving certificates.
    KubeletServing,
}

const SIGNATURE: &str = "digital signature";
const ENCIPHERMENT: &str = "key encipherment";

impl Signer {
    /// The built-in signer of this name, if any.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        match name {
            "kubernetes.io/kube-apiserver-client" => Some(Self::Client),
            "kubernetes.io/kube-apiserver-client-kubelet" => Some(Self::KubeletClient),
            "kubernetes.io/kubelet-serving" => Some(Self::KubeletServing),
            _ => None,
        }
    }

    /// The key usage of its certificates.
    pub(super) fn usage(self) -> Usage {
        if self == Self::KubeletServing { Usage::Server } else { Usage::Client }
    }

    /// The reason to reject the request, if any.
    pub(super) fn violation(self, request: &Request, usages: &[String]) -> Option<String> {
        match self {
            Self::Client => check_client_usages(usages),
            Self::KubeletClient => check_organization(request)
                .or_else(|| check_alt_names(request, false))
                .or_else(|| check_common_name(request))
                .map(str::to_owned)
                .or_else(|| check_kubelet_usages(usages, "client auth")),
            Self::KubeletServing => check_organization(request)
                .or_else(|| check_has_host(request))
                .or_else(|| check_alt_names(request, true))
                .map(str::to_owned)
                .or_else(|| check_kubelet_usages(usages, "server auth"))
                .or_else(|| check_common_name(request).map(str::to_owned)),
        }
    }
}

fn check_client_usages(usages: &[String]) -> Option<String> {
    const REQUIRED: &str = "client auth";
    let other = usages.iter().find(|usage| ![REQUIRED, SIGNATURE, ENCIPHERMENT].contains(&usage.as_str()));
    if let Some(usage) = other {
        return Some(format!("invalid usage for client certificate: {usage}"));
    }
    let is_present = usages.iter().any(|usage| usage == REQUIRED);
    (!is_present).then(|| format!("missing required usage for client certificate: {REQUIRED}"))
}

fn check_organization(request: &Request) -> Option<&'static str> {
    (request.organizations != ["system:nodes"]).then_some("subject organization is not system:nodes")
}

fn check_common_name(request: &Request) -> Option<&'static str> {
    let is_node = request.common_name.starts_with("system:node:");
    (!is_node).then_some("subject common name does not begin with system:node:")
}

/// Rejects a serving certificate without an address.
fn check_has_host(request: &Request) -> Option<&'static str> {
    let has_host = request.names.iter().any(|name| matches!(name, Name::Dns(_) | Name::Address(_)));
    (!has_host).then_some("DNS or IP subjectAltName is required")
}

/// Rejects the alternative names that a kubelet may not have, in upstream's order.
fn check_alt_names(request: &Request, allow_hosts: bool) -> Option<&'static str> {
    let violations = request.names.iter().filter_map(|name| match name {
        Name::Dns(_) | Name::Address(_) if allow_hosts => None,
        Name::Dns(_) => Some((0, "DNS subjectAltNames are not allowed")),
        Name::Email(_) => Some((1, "Email subjectAltNames are not allowed")),
        Name::Address(_) => Some((2, "IP subjectAltNames are not allowed")),
        Name::Uri(_) => Some((3, "URI subjectAltNames are not allowed")),
    });
    violations.min().map(|(_, violation)| violation)
}

/// Kubelets must request exactly these usages. Only RSA keys have key encipherment.
fn check_kubelet_usages(usages: &[String], purpose: &str) -> Option<String> {
    let mut expected = BTreeSet::from([SIGNATURE, ENCIPHERMENT, purpose]);
    let requested: BTreeSet<&str> = usages.iter().map(String::as_str).collect();
    let expected_text = expected.iter().copied().collect::<Vec<_>>().join(" ");
    let is_full_set = requested == expected;
    expected.remove(ENCIPHERMENT);
    (!is_full_set && requested != expected).then(|| format!("usages did not match [{expected_text}]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests of the scenarios `csr-kubelet-auto` and `csr-kubelet-serving`: one without alternative names, and
    /// one with an address and a name.
    const NODE: &str = "-----BEGIN CERTIFICATE REQUEST-----
MIICejCCAWICAQAwNTEVMBMGA1UECgwMc3lzdGVtOm5vZGVzMRwwGgYDVQQDDBNz
eXN0ZW06bm9kZTpzaXQtb25lMIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKC
AQEAly540V7TjTsyR79os44ckQQgJFV4HcBsoqjxH42OBF2L7pp+Hoe7f7/S7fcx
jCSbnROsPqCygYCbNBrevlN8Ae0B0avmDdzWq078g0T3p0G1g9FcAyoUr+RXZSjn
VPBHjXtsN0V4Da0jHJS1X5A+NTYQBRhNr7ZU7leBpO7ZuHyZWAg7l3zDOoXZ4odo
iVXsYKhH7HTMREncNYD5IboEZ/aWIvB76nA6IzYUNggR4GI0qbCZ5+gOeFR7b5nX
FsA9HlLgBRK7MdJnYqcZXnJG8C871ou1nnvWCwSgJTbExmz4wty53FaQFV2i17+h
MXSDHoJopouV5b87C6XmLf9t7QIDAQABoAAwDQYJKoZIhvcNAQELBQADggEBAB2S
Eicxqh4JHNZbPWdDyZLsYjYFMeubwDDRb8BxvDkaOxN8ZkqfMVkH10Hpxn1tRIUc
Chb8Rv/t60iPZ2QVffTTDfd06Fh7X+ETjdsJT7cZutJYiiUcilE4faPXl0dJJbn6
OzlOd07TCOcCuD19HM9Bd74GUtxgF66+gX1d6a7ZLcw5ZUcEnxfGZCDaJJWZU7Kl
rjsFqj4x6Nml9oENUPGu5rZnFWroGOqXLVC5PRZpdvNQBNbcNkGJbnsWJz5K8Zur
fvR2Br4fby/CnvRezgs8413ucU0QQFaU1kREa4n8HONVonqZwfF27AgFetV4eHU4
hIC65oYsVEscGSubrpM=
-----END CERTIFICATE REQUEST-----
";
    const SERVING: &str = "-----BEGIN CERTIFICATE REQUEST-----
MIICpTCCAY0CAQAwNTEVMBMGA1UECgwMc3lzdGVtOm5vZGVzMRwwGgYDVQQDDBNz
eXN0ZW06bm9kZTpzaXQtb25lMIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKC
AQEAowuGZqhQTtcLMKKoPXoIu/4mPnLllkNVPDY4ci0oZOrk7jYC1xVwgYY7GbDV
XJD6yt/GK8w6pWd7VzgS25P6HuoZs556BALgkE3Z3ih5K6iaaZ7cVj2EhsSx692q
XhWR9em/JS+X7mzBdQ6aZRj8GfVY8w89Berdn4nHUBPKGAIzSbgTIjJQKmlFM/yn
szW9dV1sJZvCU0kuKIMJS9f6ALUa4hSWSNrpF2FGdxBQZDwXxpZmuSFItMRGXSP9
F9vb5VurP8NOZfrwQSRHK7PTwlOzctmOmfVxereHXphNLQVEcvI6lwQuSCcozbO+
P5cCKkHX8u8adRwbu9q30YLZkQIDAQABoCswKQYJKoZIhvcNAQkOMRwwGjAYBgNV
HREEETAPggdzaXQtb25lhwQKAAAJMA0GCSqGSIb3DQEBCwUAA4IBAQAvG79aij07
mgcPCPQexwgs6qIogzZF0o+SJlFHkuOenk4s65vvFr3CdU0JeQR3y+xZRvXAaEG0
sFq9+pez0RYkRfhH1kjJnMQK0czfUbwSWxRM+CordMTwOaUpxrWG2xHfoKE1IkIh
RLC23oPTVSVTJLJUerAKjQ+9gDKUL9w2UkskCbxDPjYwZfLvBU1R0SPgvNGlekVl
4mY40rrcQhp5u16gjEaQKb4aaI5L2m+8adRHq4ixm7q2AbJbtt0C3jcB1dofSM5L
I0XtUVwKpPopxYTKu3aSVoSPtBwAZrkv6vqMNYh7LFsRb3qTxtJYI5A6nZRRbXhC
AMMuwQ13TedI
-----END CERTIFICATE REQUEST-----
";

    fn violation(signer: &str, request: &str, usages: &[&str]) -> Option<String> {
        let request = Request::parse(request.as_bytes()).unwrap();
        let usages: Vec<String> = usages.iter().map(|usage| (*usage).to_owned()).collect();
        Signer::from_name(&format!("kubernetes.io/{signer}")).unwrap().violation(&request, &usages)
    }

    #[test]
    fn client_signer_requires_client_auth_usage() {
        let client = |usages: &[&str]| violation("kube-apiserver-client", NODE, usages);
        assert_eq!(client(&["client auth"]), None);
        assert_eq!(client(&["key encipherment", "client auth", "digital signature"]), None);
        // Matches the recorded scenario `csr-wrong-usage`.
        assert_eq!(client(&["server auth"]).unwrap(), "invalid usage for client certificate: server auth");
        let missing = "missing required usage for client certificate: client auth";
        assert_eq!(client(&["digital signature"]).unwrap(), missing);
    }

    #[test]
    fn kubelet_requests_are_validated_strictly() {
        let client = |request, usages: &[&str]| violation("kube-apiserver-client-kubelet", request, usages);
        let serving = |request, usages: &[&str]| violation("kubelet-serving", request, usages);
        let (client_usages, server_usages) =
            (["key encipherment", "digital signature", "client auth"], ["digital signature", "server auth"]);
        assert_eq!(client(NODE, &client_usages), None);
        assert_eq!(serving(SERVING, &server_usages), None);
        assert_eq!(client(SERVING, &client_usages).unwrap(), "DNS subjectAltNames are not allowed");
        assert_eq!(serving(NODE, &server_usages).unwrap(), "DNS or IP subjectAltName is required");
        let expected = "usages did not match [client auth digital signature key encipherment]";
        assert_eq!(client(NODE, &server_usages).unwrap(), expected);
        assert_eq!(Signer::from_name("example.com/mine"), None);
    }
}
