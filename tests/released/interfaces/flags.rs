//! The flags and defaults of `trireme` and of every service, from each binary's own parser.

use std::{os::unix::process::CommandExt as _, process::Command};

use anyhow::ensure;
use trireme_testkit::{released, trireme_binary};

/// The default of this flag is the machine's number of cores.
const PER_MACHINE: &str = " --worker-threads";

fn flags(binary: &str) -> anyhow::Result<Vec<String>> {
    // A build that cannot list its flags prints its help instead of starting.
    let output = Command::new(trireme_binary()?).arg0(binary).arg("--help").env("TRIREME_LIST_FLAGS", "1").output()?;
    let text = String::from_utf8(output.stdout)?;
    ensure!(text.starts_with(&format!("{binary}: ")), "{binary} did not list its flags; is it a debug build?");
    let portable = |line: &str| {
        line.split_once(": ")
            .map(|(name, _)| name)
            .filter(|name| name.ends_with(PER_MACHINE))
            .unwrap_or(line)
            .to_owned()
    };
    Ok(text.lines().map(portable).collect())
}

#[test]
fn released_flags_keep_their_names_and_defaults() -> anyhow::Result<()> {
    let mut lines = flags("trireme")?;
    for service in std::fs::read_dir(crate::repository().join("services"))? {
        lines.extend(flags(&format!("trireme-{}", service?.file_name().display()))?);
    }
    released::check("flags", &lines)
}

#[test]
fn a_renamed_flag_and_a_changed_default_are_breaks() -> anyhow::Result<()> {
    let before = flags("trireme-dns")?;
    let plant = |old, new| crate::breaks(&before, &Vec::from_iter(before.iter().map(|line| line.replace(old, new))));
    assert_eq!(plant("--log-format:", "--format:"), ["trireme-dns --log-format is gone"]);
    assert_eq!(plant("default [text]", "default [json]").len(), 1);
    assert_eq!(plant("requires []", "requires [--zone]").len(), 1);
    assert_eq!(plant("default [text]", "default [text], --new-alias"), [""; 0]);
    Ok(())
}
