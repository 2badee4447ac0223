//! NATS server URLs and the credentials in them.

use async_nats::{ConnectOptions, ServerAddr};
use percent_encoding::percent_decode_str;

/// Parses a comma-separated list of URLs.
pub(crate) fn parse(list: &str) -> std::io::Result<Vec<ServerAddr>> {
    list.split(',').map(|address| address.trim().parse()).collect()
}

/// Adds the first `user:password@` or `token@` in the URLs to the options. async-nats ignores credentials in a URL.
pub(crate) fn with_credentials(options: ConnectOptions, servers: &[ServerAddr]) -> ConnectOptions {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    match servers.iter().find_map(|server| Some((server.username()?, server.password()))) {
        Some((user, Some(password))) => options.user_and_password(decode(user), decode(password)),
        Some((token, None)) => options.token(decode(token)),
        None => options,
    }
}

/// The list without credentials, for messages. It need not be well formed, so all text before the last `@` is dropped.
pub(crate) fn redacted(list: &str) -> String {
    list.rsplit_once('@').map_or_else(|| list.to_owned(), |(_, rest)| format!("***@{rest}"))
}
