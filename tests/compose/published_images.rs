//! `TRIREME_IMAGES`, which makes Compose pull Trireme's images instead of building them.

use serde_json::Value;

use crate::stack::Stack;

#[test]
fn one_setting_selects_published_images() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let settings = directory.path().join("env");
    for (setting, repository, policy) in
        [("", "trireme.local/", "never"), ("TRIREME_IMAGES=registry.test/trireme", "registry.test/trireme/", "missing")]
    {
        std::fs::write(&settings, setting)?;
        let arguments = [&format!("--env-file={}", settings.display()), "--profile=*", "config", "--format=json"];
        let config: Value = serde_json::from_str(&Stack::new()?.compose(&arguments)?)?;
        let mut third_party = Vec::new();
        for (name, service) in config["services"].as_object().unwrap() {
            if service["image"].as_str().unwrap().starts_with(repository) {
                assert_eq!(service["pull_policy"], policy, "{name}");
            } else {
                third_party.push(name);
            }
        }
        third_party.sort();
        assert_eq!(third_party, ["balancer", "jaeger", "nats", "postgres", "prometheus"]);
    }
    Ok(())
}
