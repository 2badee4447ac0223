//! Checks the user documentation against the binaries.

mod reference;
pub(crate) mod tour;

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use regex::Regex;

/// Each service has a page, and every flag on that page exists in the binary.
#[test]
fn documented_service_flags_exist() -> anyhow::Result<()> {
    let binary = trireme_testkit::trireme_binary()?;
    for name in services()? {
        let page = root().join(format!("docs/reference/services/{name}.md"));
        let page = std::fs::read_to_string(&page).with_context(|| page.display().to_string())?;
        let help = Command::new(&binary).arg0(format!("trireme-{name}")).arg("--help").output()?;
        let missing = missing_flags(&page, &String::from_utf8(help.stdout)?)?;
        assert!(
            missing.is_empty(),
            "docs/reference/services/{name}.md names flags that trireme-{name} does not have: {missing:?}"
        );
    }
    Ok(())
}

#[test]
fn the_documented_options_of_up_exist() -> anyhow::Result<()> {
    let page = std::fs::read_to_string(root().join("docs/start/up.md"))?;
    let (_, section) = page.split_once("\n## `trireme up`\n").context("the section on `up`")?;
    let section = section.split("\n## ").next().unwrap_or_default();
    let help = Command::new(trireme_testkit::trireme_binary()?).args(["up", "--help"]).output()?;
    assert_eq!(missing_flags(section, &String::from_utf8(help.stdout)?)?, [""; 0]);
    Ok(())
}

#[test]
fn the_example_controller_matches_its_source() -> anyhow::Result<()> {
    let page = std::fs::read_to_string(root().join("docs/contributing/adding-a-controller.md"))?;
    let source = std::fs::read_to_string(root().join("services/controllers/src/job/ttl.rs"))?;
    let examples: Vec<_> = page.split("\n```rust\n").skip(1).filter_map(|rest| rest.split_once("```")).collect();
    assert!(!examples.is_empty(), "the page has no Rust examples");
    for (example, _) in examples {
        assert!(source.contains(example), "job/ttl.rs differs from this example:\n{example}");
    }
    Ok(())
}

/// The names of the services, sorted.
fn services() -> anyhow::Result<Vec<String>> {
    let entries = std::fs::read_dir(root().join("services"))?;
    let names = entries.map(|entry| entry?.file_name().into_string().ok().context("the name of a service"));
    let mut names = names.collect::<anyhow::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The flags that a page names but the binary's help does not.
fn missing_flags(page: &str, help: &str) -> anyhow::Result<Vec<String>> {
    let flag = Regex::new(r"`(--[a-z0-9-]+)")?;
    let is_in_help =
        |flag: &str| help.split(|c: char| c.is_whitespace() || "=[],".contains(c)).any(|word| word == flag);
    let documented = flag.captures_iter(page).filter_map(|captures| captures.get(1)).map(|found| found.as_str());
    Ok(documented.filter(|flag| !is_in_help(flag)).map(str::to_owned).collect())
}
