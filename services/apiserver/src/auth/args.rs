//! The settings of external token authenticators, from the flags.

use trireme_machinery::go::quote;

use super::oidc::settings::{ClaimRule, Issuer, Jwt, Mapping, Mappings};
use super::oidc::{ALGORITHMS, Settings};
use crate::config::TokenArgs;
use crate::error::Error;

impl TokenArgs {
    /// The settings from the configuration file, or from the single-issuer flags.
    pub(super) fn settings(&self) -> Result<Settings, Error> {
        let Some(path) = &self.authentication_config else {
            return Ok(Settings { jwt: self.issuer()?.into_iter().collect(), ..Settings::default() });
        };
        if self.has_oidc_flags() {
            let reason = "authentication-config file and oidc-* flags are mutually exclusive";
            return Err(Error::InvalidFlag(reason.to_owned()));
        }
        let text = std::fs::read(path).map_err(|source| Error::ReadConfig { path: path.clone(), source })?;
        Settings::parse(&text).map_err(|reason| Error::InvalidConfig { path: path.clone(), reason })
    }

    /// The allowed token signing algorithms.
    pub(super) fn algorithms(&self) -> Result<Vec<String>, Error> {
        if self.authentication_config.is_some() {
            return Ok(ALGORITHMS.map(str::to_owned).into());
        }
        if let Some(unknown) = self.oidc_signing_algs.iter().find(|name| !ALGORITHMS.contains(&name.as_str())) {
            return Err(Error::InvalidFlag(format!("oidc: unsupported signing alg: {}", quote(unknown))));
        }
        let is_set = !self.oidc_signing_algs.is_empty();
        Ok(if is_set { self.oidc_signing_algs.clone() } else { vec!["RS256".to_owned()] })
    }

    fn has_oidc_flags(&self) -> bool {
        let flags = [
            &self.oidc_issuer_url,
            &self.oidc_client_id,
            &self.oidc_username_claim,
            &self.oidc_username_prefix,
            &self.oidc_groups_claim,
            &self.oidc_groups_prefix,
        ];
        flags.into_iter().any(Option::is_some)
            || self.oidc_ca_file.is_some()
            || !self.oidc_signing_algs.is_empty()
            || !self.oidc_required_claim.is_empty()
    }

    fn issuer(&self) -> Result<Option<Jwt>, Error> {
        let non_empty = |flag: &Option<String>| flag.clone().filter(|text| !text.is_empty());
        let (Some(url), Some(client)) = (non_empty(&self.oidc_issuer_url), non_empty(&self.oidc_client_id)) else {
            if !self.has_oidc_flags() {
                return Ok(None);
            }
            let reason = "oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags are set";
            return Err(Error::InvalidFlag(reason.to_owned()));
        };
        let claim = self.oidc_username_claim.clone().unwrap_or_else(|| "sub".to_owned());
        let prefix = match self.oidc_username_prefix.as_deref().unwrap_or_default() {
            // Usernames other than email addresses are prefixed with the issuer.
            "" if claim != "email" => format!("{url}#"),
            "-" => String::new(),
            prefix => prefix.to_owned(),
        };
        let groups = non_empty(&self.oidc_groups_claim).map(|claim| {
            let prefix = self.oidc_groups_prefix.clone().unwrap_or_default();
            Mapping { claim, prefix: Some(prefix), ..Mapping::default() }
        });
        let certificate_authority = match &self.oidc_ca_file {
            Some(path) => {
                std::fs::read_to_string(path).map_err(|source| Error::ReadConfig { path: path.clone(), source })?
            }
            None => String::new(),
        };
        Ok(Some(Jwt {
            issuer: Issuer { url, audiences: vec![client], certificate_authority, ..Issuer::default() },
            claim_validation_rules: self.required_claims()?,
            claim_mappings: Mappings {
                username: Mapping { claim, prefix: Some(prefix), ..Mapping::default() },
                groups: groups.unwrap_or_default(),
                ..Mappings::default()
            },
            ..Jwt::default()
        }))
    }

    fn required_claims(&self) -> Result<Vec<ClaimRule>, Error> {
        let mut rules: Vec<ClaimRule> = Vec::new();
        for pair in &self.oidc_required_claim {
            let (claim, value) = pair.split_once('=').ok_or_else(|| {
                Error::InvalidFlag(format!(
                    "--oidc-required-claim: malformed pair {}, expect string=string",
                    quote(pair)
                ))
            })?;
            // The last rule for a claim wins.
            rules.retain(|rule| rule.claim != claim.trim());
            let (claim, required_value) = (claim.trim().to_owned(), value.trim().to_owned());
            rules.push(ClaimRule { claim, required_value, ..ClaimRule::default() });
        }
        Ok(rules)
    }
}
