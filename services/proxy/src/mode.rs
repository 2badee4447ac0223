//! The proxy modes, and how each one changes the kernel's rules.

use std::fmt;

use tracing::Instrument as _;
use trireme_telemetry::{Kind, SpanExt as _, span};

use crate::family::Family;
use crate::plan::iptables::{Tables, chain_prefix};
use crate::plan::{self, Plan, RuleOptions};
use crate::{Error, affinity, iptables, nft, ruleset};

/// The kernel interface that implements Services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Mode {
    /// One nftables table.
    #[default]
    Nftables,
    /// Chains in iptables' nat and filter tables.
    Iptables,
}

/// The state of the rules in the kernel, from which the next script is derived.
#[derive(Debug)]
pub(crate) enum AppliedRules {
    /// The plan records its own changes.
    Nftables,
    Iptables(Tables),
}

impl Mode {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Nftables => Self::Iptables,
            Self::Iptables => Self::Nftables,
        }
    }

    /// Checks that the mode's tools are installed and permitted to read the rules.
    pub(crate) async fn check_supported(self, options: &RuleOptions) -> Result<(), Error> {
        match self {
            Self::Nftables => nft::probe().await,
            Self::Iptables => read_chains(options).await.map(drop),
        }
    }

    /// The script that turns `current` into the plan; empty if they are equal. Without `current`, it replaces whatever
    /// the kernel has.
    pub(crate) async fn script(
        self,
        plan: &mut Plan,
        current: Option<AppliedRules>,
        options: &RuleOptions,
    ) -> Result<(String, AppliedRules), Error> {
        let (before, after) = plan.take_rule_changes();
        let table = &options.nft_table();
        let current = match (self, current) {
            (Self::Nftables, Some(_)) => {
                return Ok((ruleset::update_script(table, &before, &after), AppliedRules::Nftables));
            }
            (Self::Nftables, None) => {
                let desired = plan.ruleset();
                let script = ruleset::rewrite_script(table, &plan::base_commands(options), &desired);
                return Ok((script + &affinity::restore_script(&desired, options).await, AppliedRules::Nftables));
            }
            (Self::Iptables, Some(AppliedRules::Iptables(current))) => current,
            (Self::Iptables, _) => read_chains(options).await?,
        };
        let desired = plan::iptables::render(&plan.routing(options), options);
        Ok((iptables::update_script(&current, &desired), AppliedRules::Iptables(desired)))
    }

    /// Runs a script from [`Mode::script`].
    pub(crate) async fn apply(self, family: Family, script: &str, is_rewrite: bool) -> Result<(), Error> {
        let (name, failure_metric) = match self {
            Self::Nftables => ("nft transaction", "kubeproxy_sync_proxy_rules_nftables_sync_failures_total"),
            Self::Iptables => ("iptables-restore", "kubeproxy_sync_proxy_rules_iptables_restore_failures_total"),
        };
        let span = span(name).kind(Kind::Client).start();
        span.attribute("trireme.script_bytes", i64::try_from(script.len()).unwrap_or(i64::MAX));
        span.attribute("trireme.ip_family", family.name());
        span.attribute("trireme.whole_table", is_rewrite);
        let result = match self {
            Self::Nftables => nft::transaction(script).instrument(span.clone()).await,
            Self::Iptables => iptables::restore(family, script).instrument(span.clone()).await,
        };
        if let Err(error) = &result {
            span.fail(error.to_string());
            metrics::counter!(failure_metric).increment(1);
        }
        result
    }

    /// The kernel's rules as text that changes only when the rules do.
    pub(crate) async fn list_rules(self, options: &RuleOptions) -> Result<String, Error> {
        match self {
            Self::Nftables => nft::list_table(options.family, &options.table).await,
            Self::Iptables => {
                Ok(iptables::update_script(&plan::iptables::empty_tables(), &read_chains(options).await?))
            }
        }
    }

    /// Removes this mode's rules, and returns whether there were any. A host on which the mode does not work has none.
    pub(crate) async fn remove_rules(self, options: &RuleOptions) -> Result<bool, Error> {
        match self {
            Self::Nftables => {
                let table = options.nft_table();
                if !nft::has_table(&table).await.unwrap_or(false) {
                    return Ok(false);
                }
                nft::transaction(&format!("delete table {table}\n")).await?;
            }
            Self::Iptables => {
                let Ok(current) = read_chains(options).await else { return Ok(false) };
                let script = iptables::update_script(&current, &plan::iptables::empty_tables());
                if script.is_empty() {
                    return Ok(false);
                }
                iptables::restore(options.family, &script).await?;
            }
        }
        Ok(true)
    }
}

async fn read_chains(options: &RuleOptions) -> Result<Tables, Error> {
    iptables::read(options.family, &chain_prefix(options)).await
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nftables => "nftables",
            Self::Iptables => "iptables",
        })
    }
}
