//! The rules of one IP family: their plan, and what the kernel has of it.

use crate::mode::AppliedRules;
use crate::plan::{self, Plan, RuleOptions};
use crate::{Mode, conntrack, nft};

#[derive(Debug)]
pub(crate) struct FamilyRules {
    pub(crate) options: RuleOptions,
    pub(crate) plan: Plan,
    /// The rules in the kernel. `None` if unknown, which makes the next sync write them all.
    pub(crate) applied: Option<AppliedRules>,
    /// The kernel's listing of the current rules, if there is one yet.
    pub(crate) last_listing: Option<String>,
    /// The last cleanup of conntrack entries failed, so the next one covers all Services.
    cleanup_failed: bool,
}

impl FamilyRules {
    pub(crate) fn new(options: RuleOptions) -> Self {
        Self { options, plan: Plan::default(), applied: None, last_listing: None, cleanup_failed: false }
    }

    /// Whether the kernel still has the rules that it had after the last change.
    pub(crate) async fn verify(&mut self, mode: Mode) -> bool {
        let listing = match mode.list_rules(&self.options).await {
            Ok(listing) => listing,
            Err(error) => {
                tracing::debug!(%error, family = %self.options.family, "failed to list the rules");
                return false;
            }
        };
        if self.last_listing.is_none() && mode == Mode::Nftables {
            let base_rules =
                plan::base_commands(&self.options).iter().filter(|command| command.starts_with("add rule ")).count();
            if nft::count_entries(&listing) != base_rules + self.plan.ruleset_size() {
                return false;
            }
        }
        *self.last_listing.get_or_insert_with(|| listing.clone()) == listing
    }

    pub(crate) async fn clean_conntrack(&mut self) {
        let changed = self.plan.take_udp_changes();
        let services = if self.cleanup_failed && !changed.is_empty() { self.plan.udp_services() } else { changed };
        let cleaned = conntrack::remove_stale(&services, self.options.family).await;
        if !services.is_empty() {
            self.cleanup_failed = cleaned.is_err();
        }
        match cleaned {
            Ok(0) => {}
            Ok(removed) => tracing::info!(removed, "removed stale UDP conntrack entries"),
            // Only old flows are misdirected, until their entries expire.
            Err(error) => tracing::warn!(%error, "failed to clean up conntrack entries"),
        }
    }
}
