//! The address at which the rest of the cluster reaches this server.

use std::net::IpAddr;

use crate::config::{Config, EndpointReconciler};
use crate::error::Error;

/// Returns the advertised address: the flag's value, else the listen address, else the source address of the default
/// route.
///
/// It is published in the endpoints of `default/kubernetes`, so it must be a valid endpoint address. As upstream, a
/// server without one does not start, unless it is configured to stay out of the endpoints.
pub(crate) fn address(config: &Config) -> Result<IpAddr, Error> {
    let bound = config.bind_address;
    let found = trireme_service::reachable_address(config.advertise_address, bound);
    if config.endpoint_reconciler_type == EndpointReconciler::None {
        return Ok(found.unwrap_or(bound));
    }
    let address = found.ok_or_else(|| {
        let reason = "found no routable address on this machine: set --advertise-address, \
                   or disable publishing the kubernetes Service's endpoint with --endpoint-reconciler-type=none";
        Error::InvalidFlag(reason.to_owned())
    })?;
    match endpoint_error(address) {
        None => Ok(address),
        Some(reason) => Err(Error::InvalidFlag(format!(
            "--advertise-address: {address} can't be an endpoint of the kubernetes Service: {reason} \
             (--endpoint-reconciler-type=none disables publishing the endpoint)"
        ))),
    }
}

/// The host and port at which clients outside the cluster reach this server, as published in documents. `advertised` is
/// the server's address.
pub(crate) fn external_address(config: &Config, advertised: IpAddr) -> String {
    let hostname = config.listeners.external_hostname.as_deref().filter(|name| !name.is_empty());
    let host = hostname.map_or_else(|| advertised.to_string(), str::to_owned);
    // Like Go's `net.SplitHostPort`: an IPv6 address with a port is in brackets.
    let has_port = if host.starts_with('[') { host.contains("]:") } else { host.matches(':').count() == 1 };
    match host.contains(':') {
        _ if has_port => host,
        true => format!("[{}]:{}", host.trim_matches(['[', ']']), config.secure_port),
        false => format!("{host}:{}", config.secure_port),
    }
}

/// Returns why the address is not valid for an endpoint.
fn endpoint_error(address: IpAddr) -> Option<&'static str> {
    let (link_local, multicast) = match address {
        IpAddr::V4(ip) => (ip.is_link_local(), ip.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(ip) => (ip.is_unicast_link_local(), ip.segments()[0] & 0xff0f == 0xff02),
    };
    if address.is_loopback() {
        return Some("it may not be in the loopback range (127.0.0.0/8, ::1/128)");
    }
    if link_local {
        return Some("it may not be in the link-local range (169.254.0.0/16, fe80::/10)");
    }
    multicast.then_some("it may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn address_for(flags: &[&str]) -> Result<IpAddr, String> {
        let flags = std::iter::once("trireme-apiserver").chain(flags.iter().copied());
        address(&Config::try_parse_from(flags).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn external_address_includes_a_port() {
        let external_for = |flags: &[&str], advertised: &str| {
            let flags = std::iter::once("trireme-apiserver").chain(flags.iter().copied());
            external_address(&Config::try_parse_from(flags).unwrap(), advertised.parse().unwrap())
        };
        assert_eq!(external_for(&[], "192.0.2.7"), "192.0.2.7:6443");
        assert_eq!(external_for(&["--secure-port=443"], "2001:db8::1"), "[2001:db8::1]:443");
        assert_eq!(external_for(&["--external-hostname=api.example.com"], "192.0.2.7"), "api.example.com:6443");
        assert_eq!(external_for(&["--external-hostname=api.example.com:443"], "192.0.2.7"), "api.example.com:443");
        assert_eq!(external_for(&["--external-hostname=[2001:db8::1]:443"], "192.0.2.7"), "[2001:db8::1]:443");
    }

    #[test]
    fn flag_overrides_the_listen_address() {
        let ok = |text: &str| Ok(text.parse::<IpAddr>().unwrap());
        assert_eq!(address_for(&["--advertise-address=192.0.2.7", "--bind-address=192.0.2.8"]), ok("192.0.2.7"));
        assert_eq!(address_for(&["--bind-address=192.0.2.8"]), ok("192.0.2.8"));
        assert_eq!(address_for(&["--advertise-address=0.0.0.0", "--bind-address=192.0.2.8"]), ok("192.0.2.8"));
    }

    /// The addresses that upstream's endpoint validation rejects.
    #[test]
    fn rejects_invalid_endpoint_addresses() {
        for invalid in ["127.0.0.1", "::1", "169.254.1.1", "fe80::1", "224.0.0.1", "ff02::1"] {
            let rejected = address_for(&[&format!("--advertise-address={invalid}")]).unwrap_err();
            assert!(rejected.contains("--advertise-address") && rejected.contains(invalid), "{rejected}");
        }
        let excluded = address_for(&["--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"]);
        assert_eq!(excluded, Ok("127.0.0.1".parse().unwrap()));
    }
}
