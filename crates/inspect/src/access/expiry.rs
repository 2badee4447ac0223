//! Detects expired credentials, which the API server reports only as Unauthorized.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::Timestamp;
use kube::config::AuthInfo;
use serde_json::Value;
use trireme_machinery::infallible;
use x509_parser::pem::Pem;

/// The credential that has expired, and when.
pub(super) fn expired_credential(user: &AuthInfo, now: Timestamp) -> Option<(String, Timestamp)> {
    let expiries = [("client certificate", certificate_expiry(user)), ("token", token_expiry(user))];
    expiries.into_iter().find_map(|(credential, at)| Some((credential.to_owned(), at.filter(|at| *at < now)?)))
}

/// The client certificate's expiry.
fn certificate_expiry(user: &AuthInfo) -> Option<Timestamp> {
    let pem = STANDARD.decode(user.client_certificate_data.as_ref()?).ok()?;
    let pem = Pem::iter_from_buffer(&pem).next()?.ok()?;
    Timestamp::from_second(pem.parse_x509().ok()?.validity().not_after.timestamp()).ok()
}

/// The token's expiry, if it is a JWT. The token is not verified; the API server does that.
fn token_expiry(user: &AuthInfo) -> Option<Timestamp> {
    // The type hides the token, so that it is not printed by accident.
    let token = infallible::to_value(user)["token"].as_str()?.to_owned();
    let payload = URL_SAFE_NO_PAD.decode(token.trim().split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&payload).ok()?;
    Timestamp::from_second(claims["exp"].as_i64()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_token_is_reported() {
        let payload = URL_SAFE_NO_PAD.encode(br#"{"exp":1767225600}"#);
        let user: AuthInfo = serde_json::from_value(serde_json::json!({"token": format!("e30.{payload}.x")})).unwrap();
        let expires_at = Timestamp::from_second(1_767_225_600).unwrap();
        let second = jiff::SignedDuration::from_secs(1);
        assert_eq!(
            expired_credential(&user, expires_at.checked_add(second).unwrap()),
            Some(("token".to_owned(), expires_at))
        );
        assert_eq!(expired_credential(&user, expires_at.checked_sub(second).unwrap()), None);
    }
}
