//! Checks everything that nodes without root need from the host, and names the remedies. It changes nothing.

use std::{fs, io::ErrorKind, path::Path};

use anyhow::{Context as _, ensure};
use nix::unistd::{Uid, User};
use trireme_lifecycle::converge::WITHOUT_NODES;
use trireme_machine::{
    binaries,
    host::{self, prerequisites},
};

const PROGRAMS: [&str; 4] = ["rootlesskit", "slirp4netns", "newuidmap", "setpriv"];
/// Images use IDs up to 65534.
const MIN_IDS: u64 = 65_536;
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
    Delegated(String),
}

/// Fails with every missing prerequisite. Otherwise it returns a warning if no cgroup can be delegated.
pub(crate) fn check(is_selected: impl Fn(&str) -> bool) -> anyhow::Result<Option<String>> {
    let host = Host::read()?;
    let absent = PROGRAMS.into_iter().filter(|name| binaries::find(name).is_none());
    let mut problems = Vec::from_iter(absent.map(binaries::not_installed_message));
    problems.extend(prerequisites::missing_programs(is_selected));
    problems.extend(host.problems());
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
    let lingers = Path::new("/var/lib/systemd/linger").join(user).exists();
    (!lingers)
        .then(|| "the cluster stops when you log out; to keep it running, run `loginctl enable-linger`".to_owned())
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

impl Host {
    fn read() -> anyhow::Result<Self> {
        let uid = Uid::effective();
        let no_name = || {
            format!(
                "nodes without root need a user with a name, but the user {uid} has none; use sudo.\n{WITHOUT_NODES}"
            )
        };
        let user = User::from_uid(uid)?.with_context(no_name)?.name;
        let has_id_service =
            read("/etc/nsswitch.conf").lines().any(|it| it.starts_with("subid:") && it.contains("sss"));
        let sysctl = |setting: &str| read(Path::new("/proc/sys").join(setting.replace('.', "/"))).trim().to_owned();
        let mut blocking_sysctls = vec!["user.max_user_namespaces=28633", "kernel.unprivileged_userns_clone=1"];
        blocking_sysctls.retain(|setting| setting.split_once('=').is_some_and(|(name, _)| sysctl(name) == "0"));
        let is_restricted = sysctl("kernel.apparmor_restrict_unprivileged_userns") == "1";
        let program = binaries::find("rootlesskit").and_then(|path| path.canonicalize().ok());
        let program = program.map(|path| path.display().to_string());
        Ok(Self {
            user,
            uid: uid.as_raw(),
            id_files: (!has_id_service).then(|| ["/etc/subuid", "/etc/subgid"].map(read)),
            tun_error: fs::File::options().read(true).write(true).open("/dev/net/tun").err().map(|error| error.kind()),
            blocking_sysctls,
            restricted_program: program.filter(|program| is_restricted && !has_apparmor_profile(program)),
            cgroups: Cgroups::read(),
        })
    }

    fn problems(&self) -> Vec<String> {
        let Self { user, .. } = self;
        let mut problems = Vec::new();
        if let Some(files) = self.id_files.as_ref().filter(|files| files.iter().any(|it| self.count_ids(it) < MIN_IDS))
        {
            let first = files
                .iter()
                .flat_map(|file| ranges(file))
                .map(|(_, start, count)| start + count)
                .fold(100_000, u64::max);
            let range = format!("{first}-{}", first + MIN_IDS - 1);
            problems.push(format!(
                "{user} has fewer than {MIN_IDS} subordinate IDs; run `sudo usermod --add-subuids {range} --add-subgids \
                 {range} {user}`"
            ));
        }
        problems.extend(self.tun_error.map(|error| match error {
            ErrorKind::PermissionDenied => {
                "you may not open /dev/net/tun; run `sudo chmod 666 /dev/net/tun`".to_owned()
            }
            _ => "/dev/net/tun is missing; run `sudo modprobe tun`, or give this container the device".to_owned(),
        }));
        let remedy = |setting| format!("user namespaces are turned off; run `sudo sysctl {setting}`");
        problems.extend(self.blocking_sysctls.iter().map(remedy));
        problems.extend(self.restricted_program.iter().map(|program| {
            format!(
                "AppArmor restricts user namespaces; run `echo 'abi <abi/4.0>, profile trireme-rootlesskit \"{program}\" \
                 flags=(unconfined) {{ userns, }}' | sudo tee /etc/apparmor.d/trireme-rootlesskit && sudo systemctl \
                 reload apparmor`"
            )
        }));
        problems
    }

    fn count_ids(&self, file: &str) -> u64 {
        let is_own = |owner: &str| owner == self.user || owner == self.uid.to_string();
        ranges(file).filter(|(owner, ..)| is_own(owner)).map(|(.., count)| count).sum()
    }

    fn limits_warning(&self) -> Option<String> {
        let cause = match &self.cgroups {
            Cgroups::V1 => "this host uses cgroup v1; boot it with systemd.unified_cgroup_hierarchy=1".to_owned(),
            Cgroups::NoUserManager => format!(
                "`systemctl --user` does not work here; log in directly, or run `sudo loginctl enable-linger {}` and \
                 `export XDG_RUNTIME_DIR=/run/user/{}`",
                self.user, self.uid
            ),
            Cgroups::Delegated(controllers) => {
                let missing =
                    CONTROLLERS.into_iter().find(|name| !controllers.split_whitespace().any(|it| it == *name))?;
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

/// The owner, the first ID and the count of each line of an ID file.
fn ranges(file: &str) -> impl Iterator<Item = (&str, u64, u64)> {
    file.lines().filter_map(|line| {
        let [owner, start, count] = Vec::from_iter(line.trim().split(':'))[..] else { return None };
        Some((owner, start.parse::<u32>().ok()?.into(), count.parse::<u32>().ok()?.into()))
    })
}

/// Ubuntu's own profile covers only the packaged RootlessKit.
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
