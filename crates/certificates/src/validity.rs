//! A certificate's lifetime, and when to renew it.

use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use trireme_pki::Identity;
use x509_parser::prelude::GeneralName;

/// How far signers backdate a certificate, to allow for clock skew.
const BACKDATE: SignedDuration = SignedDuration::from_mins(5);

pub(crate) struct Validity {
    not_before: Timestamp,
    pub(crate) not_after: Timestamp,
}

impl Validity {
    /// The validity of the first certificate in `pem`, if it has the identity's common name and addresses.
    pub(crate) fn parse(pem: &[u8], identity: &Identity) -> Option<Self> {
        let (_, block) = x509_parser::pem::parse_x509_pem(pem).ok()?;
        let certificate = block.parse_x509().ok()?;
        let common_name = certificate.subject().iter_common_name().last()?.as_str().ok()?;
        let extension = certificate.subject_alternative_name().ok()?;
        let names = extension.map_or(&[][..], |extension| &extension.value.general_names);
        let has_address = |address: &String| match address.parse() {
            Ok(IpAddr::V4(ip)) => names.contains(&GeneralName::IPAddress(&ip.octets())),
            Ok(IpAddr::V6(ip)) => names.contains(&GeneralName::IPAddress(&ip.octets())),
            Err(_) => names.contains(&GeneralName::DNSName(address)),
        };
        if common_name != identity.common_name || !identity.addresses.iter().all(has_address) {
            return None;
        }
        let validity = certificate.validity();
        Some(Self {
            not_before: Timestamp::from_second(validity.not_before.timestamp()).ok()?,
            not_after: Timestamp::from_second(validity.not_after.timestamp()).ok()?,
        })
    }

    /// The time at which `fraction` of the lifetime has passed. Backdating does not count, or a short-lived certificate
    /// would be due as soon as it is issued.
    pub(crate) fn renewal_time(&self, fraction: f64) -> Timestamp {
        let total = self.not_after.duration_since(self.not_before);
        let lifetime = if total > BACKDATE { total - BACKDATE } else { total };
        self.not_after.checked_sub(lifetime.mul_f64(1.0 - fraction)).unwrap_or(self.not_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_due_after_a_fraction_of_the_time_since_issue() {
        let due = |not_before, not_after| {
            let [not_before, not_after] = [not_before, not_after].map(|second| Timestamp::from_second(second).unwrap());
            Validity { not_before, not_after }.renewal_time(0.75).as_second()
        };
        assert_eq!(due(-300, 60), 45);
        assert_eq!(due(-300, 4000), 3000);
        assert_eq!(due(0, 100), 75, "not backdated");
    }
}
