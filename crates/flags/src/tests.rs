use super::Component::{ApiServer, Controllers, Kubelet, Proxy, Scheduler, Store};
use super::*;

fn command() -> Command {
    with_feature_gates(Command::new("x").args(["lease-duration", "watch-cache"].map(|name| Arg::new(name).long(name))))
}

fn translate_line(component: Component, line: &str) -> Result<Translated, String> {
    translate(component, &command(), line.split(' ').map(OsString::from).collect())
}

#[test]
fn a_tuning_flag_is_removed_with_one_warning() {
    let line = "x --concurrent-rc-syncs=1 --concurrent_rc_syncs 2 --profiling -v 4";
    let Translated { arguments, warnings } = translate_line(Controllers, line).unwrap();
    assert_eq!(arguments, ["x", "-v", "4"]);
    assert_eq!(warnings.len(), 2);
    assert!(warnings[0].starts_with("--concurrent-rc-syncs has no effect: "), "{warnings:?}");
    assert_eq!(translate_line(Store, "x --wal-dir a --unsafe-no-fsync=True").unwrap().arguments, ["x"]);
}

#[test]
fn renamed_and_own_flags_reach_the_parser() {
    let renamed = translate_line(Scheduler, "--leader-elect-lease-duration 1m").unwrap();
    assert_eq!(renamed.arguments, ["--lease-duration=1m"]);
    let own = translate_line(ApiServer, "--watch-cache=0 --feature-gates WatchList=false").unwrap();
    assert_eq!(own.arguments, ["--watch-cache=false", "--feature-gates=WatchList=false"]);
    assert_eq!(own.warnings.len(), 1);
}

#[test]
fn values_that_match_the_behavior_cause_no_warning() {
    let line = "--anonymous-auth --anonymous-auth=False --cpu-cfs-quota-period=0.1s --maximum-dead-containers -1 \
                --feature-gates= --feature-gates=KubeletInUserNamespace=true,ImageVolume=true";
    assert_eq!(translate_line(Kubelet, line).unwrap().warnings, [""; 0]);
}

#[test]
fn other_values_are_rejected_by_name() {
    for (line, expected) in [
        ("--anonymous-auth", "--anonymous-auth=true is not supported by Trireme; only false is accepted"),
        ("--reserved-cpus 0", "--reserved-cpus=0 is not supported by Trireme; remove the flag"),
        ("--runonce=maybe", "--runonce: strconv.ParseBool: parsing \"maybe\": invalid syntax"),
        ("--event-qps", "--event-qps needs a value"),
        ("--event-qps --help", "--event-qps needs a value"),
        ("--feature-gates=Nope=true --help", "unrecognized feature gate: Nope"),
    ] {
        assert_eq!(translate_line(Kubelet, line).unwrap_err(), expected);
    }
}

#[test]
fn an_unlisted_flag_is_rejected_by_name() {
    let arguments = translate_line(Scheduler, "x --write-config-to=a").unwrap().arguments;
    let error = explain_unknown_flag(command().try_get_matches_from(arguments).unwrap_err(), &mut command());
    assert!(error.to_string().contains("'--write-config-to' found: it is not supported by Trireme"), "{error}");
}

#[test]
fn displayed_values_have_defaults_and_no_credentials() {
    let flag = |name: &'static str| Arg::new(name).long(name).value_delimiter(',');
    let command = Command::new("x").args([flag("a"), flag("b"), flag("c"), flag("d").default_value("1"), flag("e")]);
    let line = ["x", "--a=https://s,https://t", "--b=nats://s,token@t", "--c=https://s/?key=secret"];
    let matches = command.clone().get_matches_from(line);

    let values = displayed_values(&command, &matches);
    assert_eq!(Vec::from_iter(values.values()), ["https://s,https://t", "CLASSIFIED", "CLASSIFIED", "1", ""]);
}

#[test]
fn every_flag_has_one_complete_rule() {
    for component in [Store, ApiServer, Controllers, Scheduler, Kubelet, Proxy] {
        let mut names = std::collections::BTreeSet::new();
        for flag in tables::flags(component) {
            assert!(names.insert(flag.name), "{}", flag.name);
            assert!(flag.actual.is_some() || !matches!(flag.rule, Rule::Fixed), "{}", flag.name);
        }
    }
}
