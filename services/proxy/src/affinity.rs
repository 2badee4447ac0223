//! Carries the clients of session affinity over a rewrite of the nftables table, which deletes their sets.

use std::fmt::Write as _;

use crate::family::Family;
use crate::nft;
use crate::plan::RuleOptions;
use crate::ruleset::Ruleset;

/// The size that the kernel gives a dynamic set. More elements would fail the whole transaction.
const MAX_CLIENTS: usize = 65_535;

/// A script that adds the kernel's current clients to those of their sets that `desired` still has.
pub(crate) async fn restore_script(desired: &Ruleset, options: &RuleOptions) -> String {
    let mut script = String::new();
    if desired.dynamic_sets.is_empty() {
        return script;
    }
    // The table is missing at the first start, and after another program has deleted it.
    let listing = nft::list_table_with_state(options.family, &options.table).await.unwrap_or_default();
    let sets = listing.split("\n\tset ").filter_map(|text| text.split_once(" {"));
    for (name, text) in sets.filter(|(name, _)| desired.dynamic_sets.contains_key(*name)) {
        let clients = clients(text, options.family);
        if !clients.is_empty() {
            let _ = writeln!(script, "add element {} {name} {{ {} }}", options.nft_table(), clients.join(", "));
        }
    }
    script
}

/// The elements of the set whose body begins `text`, each with its remaining time as its timeout.
fn clients(text: &str, family: Family) -> Vec<String> {
    let body = text.split('}').next().unwrap_or_default();
    let elements = body.split("elements = {").nth(1).unwrap_or_default();
    let client = |element: &str| {
        let [address, "timeout", _, "expires", remaining] = Vec::from_iter(element.split_whitespace())[..] else {
            return None;
        };
        // A timeout of zero would never expire.
        let is_duration =
            remaining.starts_with(|c| matches!(c, '1'..='9')) && remaining.chars().all(|c| c.is_ascii_alphanumeric());
        let address = family.parse_address(address)?;
        is_duration.then(|| format!("{address} timeout {remaining}"))
    };
    elements.split(',').filter_map(client).take(MAX_CLIENTS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_keeps_its_remaining_time() {
        let text = "\n\t\ttype ipv4_addr\n\t\tflags dynamic,timeout\n\
                    \t\telements = { 10.0.0.1 timeout 3h expires 2h59m8s20ms, 10.0.0.2 timeout 3h expires 0s,\n\
                    \t\t\t     10.0.0.3, fd00::1 timeout 3h expires 1h, 10.0.0.4 timeout 10s expires 4s }\n\t}\n";
        assert_eq!(clients(text, Family::Ipv4), ["10.0.0.1 timeout 2h59m8s20ms", "10.0.0.4 timeout 4s"]);
        let after_an_empty_set = format!("\n\t\ttype ipv4_addr\n\t}}\n\n\tmap other {{{text}");
        assert!(clients(&after_an_empty_set, Family::Ipv4).is_empty());
    }
}
