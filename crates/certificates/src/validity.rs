//! A certificate's lifetime, and when to renew it.

use std::{net::IpAddr, time::Duration};

use jiff::{SignedDuration, Timestamp};
use trireme_pki::Identity;
use x509_parser::prelude::GeneralName;

use crate::Invalid;

/// How far signers backdate a certificate, to allow for clock skew.
const BACKDATE: SignedDuration = SignedDuration::from_mins(5);

#[derive(Clone, Copy, PartialEq, Eq)]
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

    /// Fails if `now` is outside the period.
    pub(crate) fn check(&self, now: Timestamp) -> Result<(), Invalid> {
        let Self { not_before, not_after } = *self;
        if now < not_before {
            Err(Invalid::NotYetValid { not_before, now })
        } else if now >= not_after {
            Err(Invalid::Expired { not_after, now })
        } else {
            Ok(())
        }
    }

    /// The time until the renewal, or `None` if it is due. A certificate that is not valid yet was issued while the
    /// signer's clock was ahead, and is due. If it was not valid on arrival either, as `is_clock_behind` says, the next
    /// one would be no better.
    pub(crate) fn until_renewal(&self, now: Timestamp, fraction: f64, is_clock_behind: bool) -> Option<Duration> {
        let remaining = Duration::try_from(self.renewal_time(fraction).duration_since(now)).ok();
        remaining.filter(|_| self.not_before <= now || is_clock_behind)
    }

    /// The time at which `fraction` of the lifetime has passed. Backdating does not count, or a short-lived certificate
    /// would be due as soon as it is issued.
    fn renewal_time(&self, fraction: f64) -> Timestamp {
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

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_certificate_from_the_future_is_renewed_unless_the_clock_is_behind() {
        let validity = Validity { not_before: at(1000), not_after: at(1100) };
        assert_eq!(validity.until_renewal(at(1000), 0.75, false), Some(Duration::from_secs(75)));
        assert_eq!(validity.until_renewal(at(0), 0.75, false), None);
        assert_eq!(validity.until_renewal(at(0), 0.75, true), Some(Duration::from_secs(1075)));
        assert_eq!(validity.until_renewal(at(1076), 0.75, true), None);
    }

    #[test]
    fn an_invalid_period_is_reported_with_the_clock() {
        let validity = Validity { not_before: at(60), not_after: at(120) };
        let error = |second| validity.check(at(second)).unwrap_err().to_string();
        assert!(validity.check(at(60)).is_ok());
        assert_eq!(
            error(0),
            "is not valid before 1970-01-01T00:01:00Z, and this machine's clock shows 1970-01-01T00:00:00Z"
        );
        assert_eq!(error(180), "expired at 1970-01-01T00:02:00Z, and this machine's clock shows 1970-01-01T00:03:00Z");
    }
}
