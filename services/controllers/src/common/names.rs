//! Generates the names of created objects.

pub(crate) use trireme_machinery::names::generate;
use trireme_machinery::names::is_dns1123_subdomain;

/// `<parent>-`, or only the parent's name if the dash would make it invalid.
pub(crate) fn prefix(parent: &str) -> String {
    let prefix = format!("{parent}-");
    // The generated suffix starts with a letter or digit.
    if is_dns1123_subdomain(&format!("{prefix}x")).is_empty() { prefix } else { parent.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dash_is_appended_if_it_fits() {
        assert_eq!(prefix("web"), "web-");
        let longest = "a".repeat(253);
        assert_eq!(prefix(&longest), longest);
    }
}
