//! Bearer tokens of browsers. They cannot set `Authorization` on a WebSocket, so they offer the token as the
//! subprotocol `base64url.bearer.authorization.k8s.io.<token>`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderMap;
use http::header::{HeaderValue, SEC_WEBSOCKET_PROTOCOL};

/// The prefix of the pseudo-protocol that carries a token.
const PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// Whether an offered protocol is a token.
pub(crate) fn is_token(protocol: &str) -> bool {
    protocol.starts_with(PREFIX)
}

/// The token among a client's offered protocols. `offered` holds the header values.
pub(super) fn token(offered: &[String]) -> Result<Option<String>, &'static str> {
    let protocols = || offered.iter().flat_map(|value| value.split(',')).map(str::trim);
    let mut tokens = protocols().filter_map(|protocol| protocol.strip_prefix(PREFIX));
    let Some(encoded) = tokens.next() else { return Ok(None) };
    if tokens.next().is_some() {
        return Err("multiple base64.bearer.authorization tokens specified");
    }
    let token = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| "invalid base64.bearer.authorization token encoding")?;
    let token = String::from_utf8(token).map_err(|_| "invalid base64.bearer.authorization token")?;
    if token.is_empty() {
        return Ok(None);
    }
    // The response must name one of the protocols, and that must not be the token.
    if protocols().all(is_token) {
        return Err("missing additional subprotocol");
    }
    Ok(Some(token))
}

/// Removes the token from the offered protocols, so that no backend sees it.
pub(crate) fn strip_token(headers: &mut HeaderMap) {
    let values = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let offered: Vec<String> =
        values.flat_map(|value| value.split(',')).map(|protocol| protocol.trim().to_owned()).collect();
    let others: Vec<&str> = offered.iter().map(String::as_str).filter(|protocol| !is_token(protocol)).collect();
    if others.len() == offered.len() {
        return;
    }
    headers.remove(SEC_WEBSOCKET_PROTOCOL);
    if !others.is_empty()
        && let Ok(value) = HeaderValue::from_str(&others.join(","))
    {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cases of upstream's `TestAuthenticateRequest…`; `dG9rZW4` is `token`.
    #[test]
    fn extracts_token_from_protocols() {
        let token_protocol = format!("{PREFIX}dG9rZW4");
        let extract = |offered: &[&str]| token(&offered.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>());
        assert_eq!(extract(&[]), Ok(None));
        assert_eq!(extract(&["a, b"]), Ok(None));
        assert_eq!(extract(&[&token_protocol, "a"]), Ok(Some("token".to_owned())));
        assert_eq!(extract(&[&format!("a,{token_protocol}")]), Ok(Some("token".to_owned())));
        assert_eq!(extract(&[&token_protocol]), Err("missing additional subprotocol"));
        assert_eq!(
            extract(&[&token_protocol, &token_protocol, "a"]),
            Err("multiple base64.bearer.authorization tokens specified")
        );
        assert!(extract(&[&format!("{PREFIX}dG9rZW4="), "a"]).is_err(), "padding is rejected");
        assert!(extract(&[&format!("{PREFIX}gIA"), "a"]).is_err(), "invalid UTF-8 is rejected");
    }

    #[test]
    fn token_is_stripped_before_proxying() {
        let mut headers = HeaderMap::new();
        for value in [format!("a, {PREFIX}dG9rZW4"), "b".to_owned()] {
            headers.append(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_str(&value).unwrap());
        }
        strip_token(&mut headers);
        assert_eq!(headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().collect::<Vec<_>>(), ["a,b"]);
    }
}
