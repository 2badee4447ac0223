//! Checks that the selected components can start, before anything is changed.

use anyhow::{anyhow, ensure};
use trireme_cluster::{Spec, service_name};

use super::options::Selection;
use crate::{host::prerequisites, state::StateDir};

pub(super) fn check(
    selection: &Selection,
    spec: &Spec,
    has_node_components: bool,
    state: Option<&StateDir>,
) -> anyhow::Result<()> {
    if has_node_components {
        let checked = prerequisites::check(|name| selection.has(name));
        checked.map_err(|error| anyhow!("{error}\nUse --nodes 0 to start only the control plane."))?;
    }
    let running = state.map(|state| state.processes().running()).transpose()?.unwrap_or_default();
    let has_store = selection.has("store")
        || spec.setting("apiserver", "etcd-servers").is_some()
        || running.iter().any(|name| service_name(name) == "store");
    ensure!(
        has_store || !selection.has("apiserver"),
        "the API server needs a running store; use --only store,apiserver"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::up::options::options;

    #[test]
    fn an_api_server_without_a_store_is_rejected() {
        let check = |args: &[&str]| {
            let spec = options(args).spec(None).unwrap();
            check(&options(args).selection(&spec), &spec, false, None).map_err(|error| error.to_string())
        };
        assert!(check(&["--only=apiserver"]).unwrap_err().contains("needs a running store"));
        assert!(check(&["--only=apiserver,scheduler"]).is_err());
        for args in [&["--only=store,apiserver"][..], &["--only=scheduler"], &[]] {
            assert_eq!(check(args), Ok(()), "{args:?}");
        }
        assert_eq!(check(&["--only=apiserver", "--set=apiserver.etcd-servers=http://127.0.0.1:2379"]), Ok(()));
    }
}
