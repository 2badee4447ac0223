//! Checks everything that nodes without root need from the host, and names the remedies. It changes nothing.

use std::{fs, io::ErrorKind, path::Path};

use anyhow::{bail, ensure};
use nix::unistd::{Uid, User};
use trireme_lifecycle::converge::WITHOUT_NODES;
use trireme_machine::{
    binaries,
    host::{self, prerequisites},
};

const PROGRAMS: [&str; 4] = ["rootlesskit", "slirp4netns", "newuidmap", "setpriv"];
/// Images use IDs up to 65534.
const MIN_IDS: u64 = 65_536;
/// Subordinate IDs start here by convention.
const FIRST_SUBORDINATE_ID: u64 = 100_000;
/// runc fails unless it can set the limits of each of these.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// The facts about the host and the user.
#[derive(Clone)]
struct Host {
    user: String,
    uid: u32,
    /// The contents of `/etc/subuid` and `/etc/subgid`, unless another service provides the IDs.
    id_files: Option<[String; 2]>,
    tun_error: Option<ErrorKind>,
    /// The sysctls that turn user namespaces off, each with a value that allows them.
    blocking_sysctls: Vec<&'static str>,
    /// The path of RootlessKit, if AppArmor keeps it from using a user namespace.
    restricted_program: Option<String>,
    cgroups: Cgroups,
}

#[derive(Clone)]
enum Cgroups {
    V1,
    NoUserManager,
    /// The controllers that systemd delegates to the user, separated by spaces.
    Delegated(String),
}

/// A line of `/etc/subuid` or `/etc/subgid`.
struct IdRange<'a> {
    /// A user's name or number.
    owner: &'a str,
    start: u64,
    count: u64,
}

/// Fails with every missing prerequisite. Otherwise it returns a warning if no cgroup can be delegated.
pub(crate) fn check(is_selected: impl Fn(&str) -> bool) -> anyhow::Result<Option<String>> {
    let host = Host::read()?;

    // All problems are collected, so that the user can fix them in one go.
    let absent = PROGRAMS.into_iter().filter(|name| binaries::find(name).is_none());
    let mut problems = Vec::from_iter(absent.map(binaries::not_installed_message));
    problems.extend(prerequisites::missing_programs(is_selected));
    problems.extend(host.problems());

    // A cluster can run without a cgroup, so that is only mentioned beside them.
    let warning = host.limits_warning();
    ensure!(
        problems.is_empty(),
        "cannot start nodes without root:\n  - {}\n{}Or run this command with sudo.\n{WITHOUT_NODES}",
        problems.join("\n  - "),
        warning.map(|warning| format!("Besides, {warning}.\n")).unwrap_or_default()
    );
    Ok(warning)
}

/// Whether the user can own files with other IDs.
pub(crate) fn has_subordinate_ids() -> bool {
    super::as_owner_of_all_ids("true").output().is_ok_and(|output| output.status.success())
}

/// A note for a user whose service manager, and with it the cluster, stops at logout.
pub(crate) fn logout_note() -> Option<String> {
    let user = User::from_uid(Uid::effective()).ok()??.name;
    if Path::new("/var/lib/systemd/linger").join(user).exists() {
        return None;
    }
    Some("the cluster stops when you log out; to keep it running, run `loginctl enable-linger`".to_owned())
}

/// Reads a file that not every host has. One that is missing or unreadable counts as empty.
fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The value of a sysctl, which is empty if this kernel does not have it.
fn sysctl(name: &str) -> String {
    read(Path::new("/proc/sys").join(name.replace('.', "/"))).trim().to_owned()
}

impl Host {
    /// Gathers the facts that decide whether this user can run nodes without root. It changes nothing.
    fn read() -> anyhow::Result<Self> {
        let uid = Uid::effective();
        let Some(user) = User::from_uid(uid)? else {
            bail!(
                "nodes without root need a user with a name, but the user {uid} has none; use sudo.\n{WITHOUT_NODES}"
            );
        };

        // With SSSD, the subordinate IDs come from a directory service, and the files say nothing about them.
        let has_id_service =
            read("/etc/nsswitch.conf").lines().any(|line| line.starts_with("subid:") && line.contains("sss"));
        let id_files = if has_id_service { None } else { Some(["/etc/subuid", "/etc/subgid"].map(read)) };

        // slirp4netns needs this device for the namespaces' network.
        let tun = fs::File::options().read(true).write(true).open("/dev/net/tun");

        // Each of these turns user namespaces off if it is 0. The value beside it is the one to suggest instead.
        let mut blocking_sysctls = vec!["user.max_user_namespaces=28633", "kernel.unprivileged_userns_clone=1"];
        blocking_sysctls.retain(|setting| setting.split_once('=').is_some_and(|(name, _)| sysctl(name) == "0"));

        Ok(Self {
            user: user.name,
            uid: uid.as_raw(),
            id_files,
            tun_error: tun.err().map(|error| error.kind()),
            blocking_sysctls,
            restricted_program: restricted_rootlesskit(),
            cgroups: Cgroups::read(),
        })
    }

    /// Each reason why this user cannot run nodes without root, with the command that removes it.
    fn problems(&self) -> Vec<String> {
        let user = &self.user;
        let mut problems = Vec::new();

        // Containers run as other users and groups, for which the user needs enough subordinate IDs in both files.
        if let Some(files) = &self.id_files
            && files.iter().any(|file| self.count_ids(file) < MIN_IDS)
        {
            // The suggested range starts after every existing one, so that it overlaps no other user's.
            let ends = files.iter().flat_map(|file| ranges(file)).map(|range| range.start + range.count);
            let first = ends.fold(FIRST_SUBORDINATE_ID, u64::max);
            let range = format!("{first}-{}", first + MIN_IDS - 1);
            problems.push(format!(
                "{user} has fewer than {MIN_IDS} subordinate IDs; run `sudo usermod --add-subuids {range} --add-subgids \
                 {range} {user}`"
            ));
        }

        match self.tun_error {
            None => {}
            Some(ErrorKind::PermissionDenied) => {
                problems.push("you may not open /dev/net/tun; run `sudo chmod 666 /dev/net/tun`".to_owned());
            }
            Some(_) => {
                let missing = "/dev/net/tun is missing; run `sudo modprobe tun`, or give this container the device";
                problems.push(missing.to_owned());
            }
        }

        for setting in &self.blocking_sysctls {
            problems.push(format!("user namespaces are turned off; run `sudo sysctl {setting}`"));
        }

        if let Some(program) = &self.restricted_program {
            problems.push(format!(
                "AppArmor restricts user namespaces; run `echo 'abi <abi/4.0>, profile trireme-rootlesskit \"{program}\" \
                 flags=(unconfined) {{ userns, }}' | sudo tee /etc/apparmor.d/trireme-rootlesskit && sudo systemctl \
                 reload apparmor`"
            ));
        }
        problems
    }

    /// The number of IDs that an ID file gives this user, by name or by number.
    fn count_ids(&self, file: &str) -> u64 {
        let uid = self.uid.to_string();
        ranges(file).filter(|range| range.owner == self.user || range.owner == uid).map(|range| range.count).sum()
    }

    /// Why the cluster can have no cgroup of its own, with the remedy. `None` if it can.
    fn limits_warning(&self) -> Option<String> {
        let cause = match &self.cgroups {
            Cgroups::V1 => "this host uses cgroup v1; boot it with systemd.unified_cgroup_hierarchy=1".to_owned(),
            Cgroups::NoUserManager => format!(
                "`systemctl --user` does not work here; log in directly, or run `sudo loginctl enable-linger {}` and \
                 `export XDG_RUNTIME_DIR=/run/user/{}`",
                self.user, self.uid
            ),
            Cgroups::Delegated(controllers) => {
                let delegated = Vec::from_iter(controllers.split_whitespace());
                let missing = CONTROLLERS.into_iter().find(|name| !delegated.contains(name))?;
                format!(
                    "systemd does not delegate the {missing} controller; run `sudo systemctl edit user@.service`, add \
                     `Delegate=cpu cpuset io memory pids` under `[Service]`, and log in again"
                )
            }
        };
        Some(format!("limits are not enforced and Pods have no metrics, because {cause}"))
    }
}

impl Cgroups {
    fn read() -> Self {
        if !Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            return Self::V1;
        }
        match host::run("systemctl", &["--user", "show", "--property=ControlGroup", "--value"]) {
            Ok(cgroup) => Self::Delegated(read(format!("/sys/fs/cgroup{}/cgroup.controllers", cgroup.trim()))),
            Err(_) => Self::NoUserManager,
        }
    }
}

/// The valid lines of an ID file.
fn ranges(file: &str) -> impl Iterator<Item = IdRange<'_>> {
    file.lines().filter_map(|line| {
        let [owner, start, count] = Vec::from_iter(line.trim().split(':'))[..] else { return None };
        Some(IdRange { owner, start: start.parse::<u32>().ok()?.into(), count: count.parse::<u32>().ok()?.into() })
    })
}

/// The path of RootlessKit, if AppArmor allows user namespaces only to programs with a profile, and it has none.
fn restricted_rootlesskit() -> Option<String> {
    if sysctl("kernel.apparmor_restrict_unprivileged_userns") != "1" {
        return None;
    }

    let program = binaries::find("rootlesskit")?.canonicalize().ok()?.display().to_string();
    if has_apparmor_profile(&program) { None } else { Some(program) }
}

/// Whether a profile allows this program user namespaces. Ubuntu's own covers only the packaged RootlessKit.
fn has_apparmor_profile(program: &str) -> bool {
    let mut profiles = fs::read_dir("/etc/apparmor.d").into_iter().flatten().flatten().map(|entry| read(entry.path()));
    profiles.any(|profile| profile.contains(program) && profile.contains("userns"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn capable() -> Host {
        Host {
            user: "ann".to_owned(),
            uid: 1000,
            id_files: Some(["ann:100000:65536\n", "1000:100000:60000\nann:200000:5536\n"].map(str::to_owned)),
            tun_error: None,
            blocking_sysctls: Vec::new(),
            restricted_program: None,
            cgroups: Cgroups::Delegated("cpu memory pids\n".to_owned()),
        }
    }

    #[test]
    fn all_problems_are_reported_at_once_with_their_remedies() {
        assert_eq!((capable().problems(), capable().limits_warning()), (Vec::new(), None));
        let host = Host {
            id_files: Some(["anna:100000:65536\nann:165536:1000\n", ""].map(str::to_owned)),
            tun_error: Some(ErrorKind::PermissionDenied),
            blocking_sysctls: vec!["user.max_user_namespaces=28633"],
            restricted_program: Some("/opt/rootlesskit".to_owned()),
            ..capable()
        };
        let remedies =
            ["--add-subgids 166536-232071 ann", "chmod 666", "sysctl user.max_", "\"/opt/rootlesskit\" flags"];
        assert_eq!(host.problems().len(), remedies.len());
        for (problem, remedy) in host.problems().iter().zip(remedies) {
            assert!(problem.contains(remedy), "{problem}");
        }
    }

    #[test]
    fn each_lack_of_delegation_has_its_own_remedy() {
        for (cgroups, remedy) in [
            (Cgroups::V1, "unified_cgroup_hierarchy"),
            (Cgroups::NoUserManager, "enable-linger ann"),
            (Cgroups::Delegated("cpuset memory pids".to_owned()), "the cpu controller"),
        ] {
            let warning = Host { cgroups, ..capable() }.limits_warning().unwrap();
            assert!(warning.starts_with("limits are not enforced") && warning.contains(remedy), "{warning}");
        }
    }
}
