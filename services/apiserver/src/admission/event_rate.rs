//! EventRateLimit: limits the rate of Event writes per server, namespace, user or source.
//!
//! As upstream, each API server has its own counters.

use std::sync::Arc;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::status::{Reason, Status};

use super::{Attributes, Operation, Plugin, configuration};
use crate::pod::text;
use trireme_service::cache::{LookupCache, digest};
use trireme_service::rate_limit::TokenBucket;

const VERSION: &str = "eventratelimit.admission.k8s.io/v1alpha1";
/// The default number of keys that a limit tracks.
const DEFAULT_CACHE_SIZE: usize = 4096;
const TYPES: [&str; 4] = ["Namespace", "Server", "SourceAndObject", "User"];

/// The `EventRateLimit` admission plugin.
#[derive(Default)]
pub(crate) struct EventRateLimit {
    limits: Vec<Limit>,
}

/// A configured limit.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Rule {
    r#type: String,
    qps: i32,
    burst: i32,
    cache_size: i32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Rules {
    limits: Vec<Rule>,
}

struct Limit {
    limit_type: String,
    qps: f64,
    burst: u32,
    buckets: LookupCache<Arc<TokenBucket>>,
}

// === impl Limit ===

impl Limit {
    fn new(rule: Rule) -> Self {
        let cache_size = usize::try_from(rule.cache_size).ok().filter(|size| *size > 0).unwrap_or(DEFAULT_CACHE_SIZE);
        Self {
            limit_type: rule.r#type,
            qps: f64::from(rule.qps),
            burst: rule.burst.unsigned_abs(),
            buckets: LookupCache::new(cache_size),
        }
    }

    /// The key under which Events share a bucket.
    fn key(&self, attributes: &Attributes<'_>) -> String {
        match self.limit_type.as_str() {
            "Namespace" => attributes.namespace.to_owned(),
            "User" => attributes.context.user.name.clone(),
            "SourceAndObject" => {
                let event = attributes.object();
                let (source, involved) = (&event["source"], &event["involvedObject"]);
                let source = ["component", "host"].map(|part| text(source, part));
                let involved = ["kind", "namespace", "name", "uid", "apiVersion"].map(|part| text(involved, part));
                source.concat() + &involved.concat()
            }
            _ => String::new(),
        }
    }

    fn try_acquire(&self, key: &str) -> bool {
        let new = || Arc::new(TokenBucket::new(self.qps, self.burst));
        self.buckets.get_or_insert_with(digest(key), new).try_take()
    }
}

fn validate_rules(rules: &[Rule]) -> ErrorList {
    let path = Path::new("limits");
    let mut errors = ErrorList::new();
    if rules.is_empty() {
        errors.push(field::invalid(&path, &Value::Null, "must not be empty"));
    }
    for (index, rule) in rules.iter().enumerate() {
        let rule_path = path.index(index);
        if !TYPES.contains(&rule.r#type.as_str()) {
            errors.push(field::not_supported(&rule_path.child("type"), &rule.r#type, TYPES));
        }
        for (name, value) in [("burst", rule.burst), ("qps", rule.qps)] {
            if value <= 0 {
                errors.push(field::invalid(&rule_path.child(name), &value, "must be positive"));
            }
        }
        if rule.r#type != "Server" && rule.cache_size < 0 {
            errors.push(field::invalid(&rule_path.child("cacheSize"), &rule.cache_size, "must not be negative"));
        }
    }
    errors
}

#[async_trait]
impl Plugin for EventRateLimit {
    fn name(&self) -> &'static str {
        "EventRateLimit"
    }

    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        let rules = match configuration {
            Some(document) => configuration::from_value(document, VERSION, "Configuration")?,
            None => Rules::default(),
        };
        let errors = validate_rules(&rules.limits);
        if !errors.is_empty() {
            return Err(field::aggregate(&errors));
        }
        self.limits = rules.limits.into_iter().map(Limit::new).collect();
        Ok(())
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let is_write = matches!(attributes.operation, Operation::Create | Operation::Update);
        if !is_write || !attributes.is_resource("", "events") || attributes.dry_run {
            return Ok(());
        }
        let reached = |limit: &Limit| {
            let key = limit.key(attributes);
            (!limit.try_acquire(&key)).then(|| format!("limit reached on type {} for key {key}", limit.limit_type))
        };
        let reached: Vec<String> = self.limits.iter().filter_map(reached).collect();
        if reached.is_empty() {
            return Ok(());
        }
        let reason = format!("Too many requests: {}", field::aggregate(&reached));
        Err(Status::failure(429, Reason::TooManyRequests, reason))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::admission::testing::Write;
    use crate::types::UserInfo;

    fn plugin(limits: Value) -> Result<EventRateLimit, String> {
        let mut plugin = EventRateLimit::default();
        let configuration = json!({"apiVersion": VERSION, "kind": "Configuration", "limits": limits});
        plugin.configure(Some(configuration)).map(|()| plugin)
    }

    async fn write(plugin: &EventRateLimit, user: &str, involved: &str) -> Result<(), Status> {
        let event = json!({"metadata": {"name": "e"}, "involvedObject": {"kind": "Pod", "name": involved}});
        Write::create("", "events", event).with_user(UserInfo::new(user, &[])).validate(plugin).await
    }

    #[tokio::test(start_paused = true)]
    async fn burst_refills_over_time() {
        let plugin = plugin(json!([{"type": "User", "qps": 2, "burst": 3}])).unwrap();
        for _ in 0..3 {
            write(&plugin, "a", "p").await.unwrap();
        }
        let rejected = write(&plugin, "a", "p").await.unwrap_err();
        let reason = "Too many requests: limit reached on type User for key a";
        assert_eq!(
            (rejected.code, &rejected.reason, rejected.message.as_str()),
            (429, &Reason::TooManyRequests, reason)
        );
        write(&plugin, "b", "p").await.unwrap();
        tokio::time::advance(Duration::from_millis(500)).await;
        write(&plugin, "a", "p").await.unwrap();
        assert!(write(&plugin, "a", "p").await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn reports_every_limit_and_evicts_the_oldest_key() {
        let limits = json!([
            {"type": "Server", "qps": 1, "burst": 4},
            {"type": "SourceAndObject", "qps": 1, "burst": 1, "cacheSize": 2},
        ]);
        let plugin = plugin(limits).unwrap();
        for involved in ["p", "q", "r"] {
            write(&plugin, "a", involved).await.unwrap();
        }
        write(&plugin, "a", "p").await.unwrap();
        let rejected = write(&plugin, "a", "p").await.unwrap_err();
        let reason = "Too many requests: [limit reached on type Server for key , limit reached on type SourceAndObject for key Podp]";
        assert_eq!(rejected.message, reason);
    }

    #[test]
    fn rejects_missing_or_invalid_limits() {
        let rejected = EventRateLimit::default().configure(None).unwrap_err();
        assert_eq!(rejected, "limits: Invalid value: null: must not be empty");
        let rejected = plugin(json!([{"type": "Pod", "qps": 0, "burst": 1}])).err().unwrap();
        assert!(rejected.contains("limits[0].type: Unsupported value: \"Pod\""), "{rejected}");
        assert!(rejected.contains("limits[0].qps: Invalid value: 0: must be positive"), "{rejected}");
    }
}
