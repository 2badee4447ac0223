//! Checks the user documentation against the binaries.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use regex::Regex;

/// Each service has a page, and every flag on that page exists in the binary.
#[test]
fn every_service_has_a_page_that_names_its_flags() -> anyhow::Result<()> {
    let programs = trireme_testkit::program()?;
    for service in std::fs::read_dir(root().join("services"))? {
        let name = service?.file_name().into_string().ok().context("the name of a service")?;
        let page = root().join(format!("docs/services/{name}.md"));
        let page = std::fs::read_to_string(&page).with_context(|| page.display().to_string())?;
        let help = Command::new(programs.with_file_name(format!("trireme-{name}"))).arg("--help").output()?;
        let absent = absent(&page, &String::from_utf8(help.stdout)?)?;
        assert!(absent.is_empty(), "docs/services/{name}.md names flags that trireme-{name} has not: {absent:?}");
    }
    Ok(())
}

#[test]
fn the_documented_options_of_up_exist() -> anyhow::Result<()> {
    let page = std::fs::read_to_string(root().join("docs/up.md"))?;
    let (_, section) = page.split_once("\n## `trireme up`\n").context("the section on `up`")?;
    let section = section.split("\n## ").next().unwrap_or_default();
    let help = Command::new(trireme_testkit::program()?).args(["up", "--help"]).output()?;
    assert_eq!(absent(section, &String::from_utf8(help.stdout)?)?, [""; 0]);
    Ok(())
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The flags that a page names but the binary's help does not.
fn absent(page: &str, help: &str) -> anyhow::Result<Vec<String>> {
    let flag = Regex::new(r"`(--[a-z0-9-]+)")?;
    let has = |flag: &str| help.split(|c: char| c.is_whitespace() || "=[],".contains(c)).any(|word| word == flag);
    let named = flag.captures_iter(page).filter_map(|captures| captures.get(1)).map(|found| found.as_str());
    Ok(named.filter(|flag| !has(flag)).map(str::to_owned).collect())
}
