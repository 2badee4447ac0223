//! DenyServiceExternalIPs: rejects new `externalIPs`, with which a Service could intercept traffic.

use std::collections::HashSet;

use async_trait::async_trait;
use serde_json::Value;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin};
use crate::pod::items;

/// The `DenyServiceExternalIPs` admission plugin.
pub(crate) struct DenyServiceExternalIPs;

#[async_trait]
impl Plugin for DenyServiceExternalIPs {
    fn name(&self) -> &'static str {
        "DenyServiceExternalIPs"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "services")
            || !matches!(attributes.operation, Operation::Create | Operation::Update)
        {
            return Ok(());
        }
        let addresses = |service: &Value| items(&service["spec"]["externalIPs"]).cloned().collect::<HashSet<Value>>();
        if addresses(attributes.object()).is_subset(&addresses(attributes.old.unwrap_or(&Value::Null))) {
            return Ok(());
        }
        Err(attributes.forbidden("Use of external IPs is denied by admission control"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admission::testing::Write;

    #[tokio::test]
    async fn external_ips_may_only_be_removed() {
        let service = |addresses: &[&str]| json!({"metadata": {"name": "s"}, "spec": {"externalIPs": addresses}});
        let plugin = DenyServiceExternalIPs;
        assert!(Write::create("", "services", service(&[])).validate(&plugin).await.is_ok());
        let rejected = Write::create("", "services", service(&["1.1.1.1"])).validate(&plugin).await.unwrap_err();
        assert_eq!(rejected.message, "services \"s\" is forbidden: Use of external IPs is denied by admission control");
        let is_update_allowed = async |from: &[&str], to: &[&str]| {
            Write::update("", "services", service(from), service(to)).validate(&plugin).await.is_ok()
        };
        assert!(is_update_allowed(&["1.1.1.1", "2.2.2.2"], &["2.2.2.2"]).await);
        assert!(is_update_allowed(&["1.1.1.1"], &["1.1.1.1"]).await);
        assert!(!is_update_allowed(&["1.1.1.1"], &["2.2.2.2"]).await);
        assert!(!is_update_allowed(&["1.1.1.1"], &["1.1.1.1", "2.2.2.2"]).await);
    }
}
