//! Validates and generates names.
//!
//! A validator returns upstream's error messages, or an empty list for a valid name.

use rand::RngExt as _;

/// The alphabet of generated suffixes. It has no vowels, so that no words form, and no easily confused characters.
const SUFFIX_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LENGTH: usize = 5;
const MAX_GENERATED_BASE_LEN: usize = 63 - SUFFIX_LENGTH;

const MAX_LABEL_LEN: usize = 63;
const MAX_SUBDOMAIN_LEN: usize = 253;

const LABEL_PATTERN: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const SUBDOMAIN_PATTERN: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*";
const LABEL_KEY_PATTERN: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";

/// A DNS label (RFC 1123): at most 63 lowercase letters, digits and dashes.
pub fn is_dns1123_label(value: &str) -> Vec<String> {
    let mut errors = length_errors(value, MAX_LABEL_LEN);
    if !matches_label(value) {
        errors.push(if matches_subdomain(value) {
            "must not contain dots".to_owned()
        } else {
            regex_error(
                "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character",
                LABEL_PATTERN,
                &["my-name", "123-abc"],
            )
        });
    }
    errors
}

/// A DNS subdomain (RFC 1123): dot-separated labels, at most 253 characters.
pub fn is_dns1123_subdomain(value: &str) -> Vec<String> {
    let mut errors = length_errors(value, MAX_SUBDOMAIN_LEN);
    if !matches_subdomain(value) {
        errors.push(regex_error(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character",
            SUBDOMAIN_PATTERN,
            &["example.com"],
        ));
    }
    errors
}

/// A DNS subdomain whose labels may also hold underscores.
pub fn is_dns1123_subdomain_with_underscore(value: &str) -> Vec<String> {
    let is_valid_label = |is_valid_label: &str| {
        let rest = is_valid_label.strip_prefix('_').unwrap_or(is_valid_label);
        matches_charset(rest, is_lower_alphanumeric, |b| is_lower_alphanumeric(b) || b == b'-' || b == b'_')
    };
    let mut errors = length_errors(value, MAX_SUBDOMAIN_LEN);
    if !value.split('.').all(is_valid_label) {
        errors.push(regex_error(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character",
            "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*",
            &["example.com"],
        ));
    }
    errors
}

/// A DNS subdomain under a wildcard: `*.example.com`.
pub fn is_wildcard_dns1123_subdomain(value: &str) -> Vec<String> {
    let mut errors = length_errors(value, MAX_SUBDOMAIN_LEN);
    if !value.strip_prefix("*.").is_some_and(matches_subdomain) {
        errors.push(regex_error(
            "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character",
            &format!("\\*\\.{SUBDOMAIN_PATTERN}"),
            &["*.example.com"],
        ));
    }
    errors
}

/// A DNS label (RFC 1035): like [`is_dns1123_label`], but it starts with a letter.
pub fn is_dns1035_label(value: &str) -> Vec<String> {
    let mut errors = length_errors(value, MAX_LABEL_LEN);
    if !matches_label(value) || !value.starts_with(|c: char| c.is_ascii_lowercase()) {
        errors.push(regex_error(
            "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character",
            "[a-z]([-a-z0-9]*[a-z0-9])?",
            &["my-name", "abc-123"],
        ));
    }
    errors
}

/// A qualified name, the form of label keys: an optional DNS subdomain and a slash, then a name.
pub fn is_qualified_name(value: &str) -> Vec<String> {
    const MESSAGE: &str = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
    const EXAMPLES: [&str; 3] = ["MyName", "my.name", "123-abc"];
    let mut errors = Vec::new();
    let name = match value.split_once('/') {
        None => value,
        Some((prefix, name)) if !name.contains('/') => {
            if prefix.is_empty() {
                errors.push("prefix part must be non-empty".to_owned());
            } else {
                errors.extend(prefix_errors(prefix));
            }
            name
        }
        Some(_) => {
            return vec![format!(
                "a valid label key {} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')",
                regex_error(MESSAGE, LABEL_KEY_PATTERN, &EXAMPLES)
            )];
        }
    };
    if name.is_empty() {
        errors.push("name part must be non-empty".to_owned());
    } else if name.len() > MAX_LABEL_LEN {
        errors.push(format!("name part {}", max_bytes_error(MAX_LABEL_LEN)));
    }
    if !matches_label_key(name) {
        errors.push(format!("name part {}", regex_error(MESSAGE, LABEL_KEY_PATTERN, &EXAMPLES)));
    }
    errors
}

fn prefix_errors(prefix: &str) -> Vec<String> {
    is_long_name(prefix).into_iter().map(|error| format!("prefix part {error}")).collect()
}

/// A DNS subdomain, with the messages of declarative validation (`k8s-long-name`), which say bytes instead of
/// characters.
pub fn is_long_name(value: &str) -> Vec<String> {
    let mut errors = is_dns1123_subdomain(value);
    if value.len() > MAX_SUBDOMAIN_LEN {
        errors[0] = max_bytes_error(MAX_SUBDOMAIN_LEN);
    }
    errors
}

/// A label value: empty, or at most 63 letters, digits, `-`, `_` and `.`.
pub fn is_label_value(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > MAX_LABEL_LEN {
        errors.push(max_bytes_error(MAX_LABEL_LEN));
    }
    if !value.is_empty() && !matches_label_key(value) {
        errors.push(regex_error(
            "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character",
            &format!("({LABEL_KEY_PATTERN})?"),
            &["MyValue", "my_value", "12345"],
        ));
    }
    errors
}

/// A C identifier.
pub fn is_c_identifier(value: &str) -> Vec<String> {
    let is_start = |b: u8| b.is_ascii_alphabetic() || b == b'_';
    let bytes = value.as_bytes();
    if bytes.first().copied().is_some_and(is_start) && bytes.iter().all(|&b| is_start(b) || b.is_ascii_digit()) {
        return Vec::new();
    }
    vec![regex_error(
        "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_'",
        "[A-Za-z_][A-Za-z0-9_]*",
        &["my_name", "MY_NAME", "MyName"],
    )]
}

/// An environment variable name, by the API server's current rule: printable ASCII without `=`.
pub fn is_env_var_name(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.is_empty() {
        errors.push("environment variable name must be non-empty".to_owned());
    }
    if !value.chars().all(|c| matches!(c, ' '..='~') && c != '=') {
        errors.push(
            "a valid environment variable name must consist only of printable ASCII characters other than '='"
                .to_owned(),
        );
    }
    errors
}

/// A key of a ConfigMap or Secret.
pub fn is_config_map_key(value: &str) -> Vec<String> {
    let mut errors = length_errors(value, MAX_SUBDOMAIN_LEN);
    if value.is_empty() || !value.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.')) {
        errors.push(regex_error(
            "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
            "[-._a-zA-Z0-9]+",
            &["key.name", "KEY_NAME", "key-name"],
        ));
    }
    errors.extend(change_directory_errors(value));
    errors
}

/// A port number.
pub fn is_port_number(port: i64) -> Vec<String> {
    if (1..=65535).contains(&port) { Vec::new() } else { vec![range_error(1, 65535)] }
}

/// The name of a port (an IANA service name).
pub fn is_port_name(name: &str) -> Vec<String> {
    let mut errors = length_errors(name, 15);
    if name.is_empty() || !name.bytes().all(|b| is_lower_alphanumeric(b) || b == b'-') {
        errors.push("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)".to_owned());
    }
    if !name.bytes().any(|b| b.is_ascii_lowercase()) {
        errors.push("must contain at least one letter (a-z)".to_owned());
    }
    if name.contains("--") {
        errors.push("must not contain consecutive hyphens".to_owned());
    }
    if name.starts_with('-') || name.ends_with('-') {
        errors.push("must not begin or end with a hyphen".to_owned());
    }
    errors
}

/// A number with a percent sign.
pub fn is_percent(value: &str) -> Vec<String> {
    let digits = value.strip_suffix('%').unwrap_or_default();
    if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
        return Vec::new();
    }
    vec![regex_error(
        "a valid percent string must be a numeric string followed by an ending '%'",
        "[0-9]+%",
        &["1%", "93%"],
    )]
}

/// The name of an HTTP header.
pub fn is_http_header_name(value: &str) -> Vec<String> {
    if !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        return Vec::new();
    }
    vec![regex_error(
        "a valid HTTP header must consist of alphanumeric characters or '-'",
        "[-A-Za-z0-9]+",
        &["X-Header-Name"],
    )]
}

/// A user ID in a security context.
pub fn is_user_id(id: i64) -> Vec<String> {
    id_errors(id)
}

/// A group ID in a security context.
pub fn is_group_id(id: i64) -> Vec<String> {
    id_errors(id)
}

fn id_errors(id: i64) -> Vec<String> {
    let max = i64::from(i32::MAX);
    if (0..=max).contains(&id) { Vec::new() } else { vec![range_error(0, max)] }
}

/// Prepares a `generateName` prefix for validation. A suffix will be appended, so a trailing dash is allowed.
pub fn mask_trailing_dash(name: &str) -> String {
    match name.strip_suffix('-') {
        Some(rest) if !rest.is_empty() => format!("{rest}a"),
        _ => name.to_owned(),
    }
}

/// A valid URL path segment, which is the minimum requirement for every name.
pub fn is_path_segment(name: &str) -> Vec<String> {
    match name {
        "." => return vec!["may not be '.'".to_owned()],
        ".." => return vec!["may not be '..'".to_owned()],
        _ => {}
    }
    ["/", "%"].iter().filter(|part| name.contains(**part)).map(|part| format!("may not contain '{part}'")).collect()
}

/// Appends a random suffix to `base`, truncating `base` to stay within 63 characters.
pub fn generate(base: &str) -> String {
    let mut end = base.len().min(MAX_GENERATED_BASE_LEN);
    while !base.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{}", &base[..end], random_suffix(SUFFIX_LENGTH))
}

/// `length` random letters of the suffix alphabet.
fn random_suffix(length: usize) -> String {
    let mut rng = rand::rng();
    (0..length).map(|_| char::from(SUFFIX_ALPHABET[rng.random_range(0..SUFFIX_ALPHABET.len())])).collect()
}

/// Encodes `text` in the suffix alphabet, as used for hashes in names (`pod-template-hash`).
pub fn safe_encode(text: &str) -> String {
    text.bytes().map(|b| char::from(SUFFIX_ALPHABET[usize::from(b) % SUFFIX_ALPHABET.len()])).collect()
}

/// "must be no more than … characters".
fn max_len_error(max: usize) -> String {
    format!("must be no more than {max} characters")
}

/// "must be between … and …, inclusive".
pub fn range_error(low: i64, high: i64) -> String {
    format!("must be between {low} and {high}, inclusive")
}

/// The error message for a value that does not match a regular expression.
pub fn regex_error(message: &str, pattern: &str, examples: &[&str]) -> String {
    if examples.is_empty() {
        return format!("{message} (regex used for validation is '{pattern}')");
    }
    let examples: Vec<String> = examples.iter().map(|example| format!("'{example}', ")).collect();
    format!("{message} (e.g. {}regex used for validation is '{pattern}')", examples.join(" or "))
}

fn max_bytes_error(max: usize) -> String {
    format!("must be no more than {max} bytes")
}

fn length_errors(value: &str, max: usize) -> Vec<String> {
    if value.len() > max { vec![max_len_error(max)] } else { Vec::new() }
}

fn change_directory_errors(value: &str) -> Option<String> {
    match value {
        "." => Some("must not be '.'".to_owned()),
        ".." => Some("must not be '..'".to_owned()),
        _ if value.starts_with("..") => Some("must not start with '..'".to_owned()),
        _ => None,
    }
}

fn is_lower_alphanumeric(b: u8) -> bool {
    b.is_ascii_lowercase() || b.is_ascii_digit()
}

/// Whether the value is non-empty, with `edge` bytes at both ends and `inner` bytes between.
fn matches_charset(value: &str, edge: impl Fn(u8) -> bool, inner: impl Fn(u8) -> bool) -> bool {
    let bytes = value.as_bytes();
    bytes.first().copied().is_some_and(&edge)
        && bytes.last().copied().is_some_and(&edge)
        && bytes.iter().copied().all(inner)
}

fn matches_label(value: &str) -> bool {
    matches_charset(value, is_lower_alphanumeric, |b| is_lower_alphanumeric(b) || b == b'-')
}

fn matches_subdomain(value: &str) -> bool {
    value.split(['.']).all(matches_label)
}

fn matches_label_key(value: &str) -> bool {
    matches_charset(
        value,
        |b| b.is_ascii_alphanumeric(),
        |b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_subdomains() {
        for valid in ["a", "a-1", "0", "1--a--b--2", &"a".repeat(63)] {
            assert!(is_dns1123_label(valid).is_empty(), "{valid}");
        }
        for invalid in ["", "A", "-a", "a-", "a_b", "a b", &"a".repeat(64)] {
            assert!(!is_dns1123_label(invalid).is_empty(), "{invalid}");
        }
        assert_eq!(is_dns1123_label("a.b"), ["must not contain dots"]);
        assert!(is_dns1123_subdomain("a.1.b-c").is_empty());
        for invalid in ["", "a..b", ".a", "a.", "A.b", &"a".repeat(254)] {
            assert!(!is_dns1123_subdomain(invalid).is_empty(), "{invalid}");
        }
        assert!(is_dns1035_label("a1").is_empty());
        assert!(!is_dns1035_label("1a").is_empty());
        assert!(is_dns1123_subdomain_with_underscore("_a.b_c").is_empty());
        assert!(!is_dns1123_subdomain_with_underscore("a._").is_empty());
        assert!(is_wildcard_dns1123_subdomain("*.a.b").is_empty());
        assert!(!is_wildcard_dns1123_subdomain("a.b").is_empty());
    }

    #[test]
    fn qualified_name_errors_name_the_invalid_part() {
        for valid in ["a", "A_b.c", "example.com/x", "1/2"] {
            assert!(is_qualified_name(valid).is_empty(), "{valid}");
        }
        assert_eq!(is_qualified_name("/x"), ["prefix part must be non-empty"]);
        assert_eq!(
            is_qualified_name("a/b/c"),
            [
                "a valid label key must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an \
              alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is \
              '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with an optional DNS subdomain prefix and '/' \
              (e.g. 'example.com/MyName')"
            ]
        );
        assert_eq!(is_qualified_name("").len(), 2);
        assert_eq!(is_label_value(&"v".repeat(64)), ["must be no more than 63 bytes"]);
        assert!(is_label_value("").is_empty());
    }

    #[test]
    fn other_names() {
        assert!(is_config_map_key("a.b_c").is_empty());
        assert_eq!(is_config_map_key(".."), ["must not be '..'"]);
        assert_eq!(is_config_map_key("..a"), ["must not start with '..'"]);
        assert!(is_env_var_name("a b").is_empty());
        assert_eq!(is_env_var_name("a=b").len(), 1);
        assert!(is_c_identifier("_a1").is_empty());
        assert_eq!(is_port_number(0), ["must be between 1 and 65535, inclusive"]);
        assert!(is_port_name("http-1").is_empty());
        assert_eq!(is_port_name("a--").len(), 2);
        assert_eq!(is_path_segment("a/b%"), ["may not contain '/'", "may not contain '%'"]);
        assert!(!is_percent("%").is_empty());
    }

    #[test]
    fn generated_names_fit_and_use_the_alphabet() {
        let name = generate("web-");
        assert_eq!(name.len(), 9);
        assert!(name[4..].bytes().all(|b| SUFFIX_ALPHABET.contains(&b)));
        assert_eq!(generate(&"x".repeat(80)).len(), 63);
        assert_eq!(safe_encode("5498"), "98fd");
    }
}
