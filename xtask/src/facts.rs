//! `cargo xtask facts`: generates `crates/kinds/facts.txt` from the Go types of Kubernetes.
//!
//! The types of the modules k8s.io/{api,apimachinery,apiextensions-apiserver,kube-aggregator} are read from Go's module
//! cache (`go mod download` fetches them once). Field names, types and numbers come from the struct tags, and list
//! types, keys and defaults from the comment markers. Nothing else is extracted. `crates/kinds/src/facts.rs` describes
//! the notation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

mod go;
mod render;

/// The release of the modules.
const VERSION: &str = "v0.37.2";
/// The modules that define the served types.
const MODULES: [&str; 4] =
    ["k8s.io/api", "k8s.io/apimachinery", "k8s.io/apiextensions-apiserver", "k8s.io/kube-aggregator"];
/// The packages whose kinds are served. The types that they refer to are included.
const SERVED_PACKAGES: [&str; 26] = [
    "k8s.io/api/admissionregistration/v1",
    "k8s.io/api/apidiscovery/v2",
    "k8s.io/api/apps/v1",
    "k8s.io/api/authentication/v1",
    "k8s.io/api/authorization/v1",
    "k8s.io/api/autoscaling/v1",
    "k8s.io/api/autoscaling/v2",
    "k8s.io/api/batch/v1",
    "k8s.io/api/certificates/v1",
    "k8s.io/api/coordination/v1",
    "k8s.io/api/core/v1",
    "k8s.io/api/discovery/v1",
    "k8s.io/api/events/v1",
    "k8s.io/api/flowcontrol/v1",
    "k8s.io/api/networking/v1",
    "k8s.io/api/node/v1",
    "k8s.io/api/policy/v1",
    "k8s.io/api/rbac/v1",
    "k8s.io/api/resource/v1",
    "k8s.io/api/scheduling/v1",
    "k8s.io/api/storage/v1",
    "k8s.io/api/storagemigration/v1",
    "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1",
    "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1",
    "k8s.io/apimachinery/pkg/apis/meta/v1",
    "k8s.io/apimachinery/pkg/apis/meta/v1beta1",
];

/// Regenerates the table.
pub(crate) fn run() -> Result<()> {
    let source = Modules::download()?;
    let mut packages = go::Packages::new(&source);
    let mut table = render::Table::default();
    for package in SERVED_PACKAGES {
        for name in packages.kinds(package)? {
            table.add(&mut packages, package, &name)?;
        }
    }
    let target = crate::paths::root().join("crates/kinds/facts.txt");
    let mut text =
        format!("# Facts of the API types of Kubernetes {VERSION}, made by `cargo xtask facts`. Do not edit.\n");
    for (name, lines) in &table.types {
        writeln!(text, "{name}{lines}")?;
    }
    std::fs::write(&target, &text).with_context(|| format!("writing {}", target.display()))?;
    let fields = text.lines().filter(|l| l.starts_with(' ')).count();
    println!("{} types, {fields} fields, {} bytes in crates/kinds/facts.txt", table.types.len(), text.len());
    Ok(())
}

/// The source directories of the modules.
pub(crate) struct Modules {
    roots: BTreeMap<&'static str, PathBuf>,
}

impl Modules {
    fn download() -> Result<Self> {
        let mut roots = BTreeMap::new();
        for module in MODULES {
            let versioned = format!("{module}@{VERSION}");
            // Run outside this repository, so that no go.mod is required.
            let output = Command::new("go")
                .args(["mod", "download", "-json", &versioned])
                .current_dir(std::env::temp_dir())
                .output()
                .context("`cargo xtask facts` needs Go (apt-get install golang-go)")?;
            let module_info: serde_json::Value = serde_json::from_slice(&output.stdout)
                .with_context(|| format!("go mod download {versioned}: {}", String::from_utf8_lossy(&output.stderr)))?;
            let Some(dir) = module_info["Dir"].as_str() else {
                bail!("go mod download {versioned}: {}", module_info["Error"])
            };
            roots.insert(module, PathBuf::from(dir));
        }
        Ok(Self { roots })
    }

    /// The Go files of a package, excluding tests.
    fn files(&self, package: &str) -> Result<Vec<PathBuf>> {
        let Some((module, root)) =
            self.roots.iter().find(|(m, _)| package.strip_prefix(**m).is_some_and(|rest| rest.starts_with('/')))
        else {
            bail!("no module contains {package}")
        };
        let dir = root.join(package[module.len()..].trim_start_matches('/'));
        let mut files = BTreeSet::new();
        for entry in std::fs::read_dir(&dir).with_context(|| format!("reading {}", dir.display()))? {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
            let generated = name.starts_with("zz_") || name.contains("generated") || name.contains("swagger");
            if name.ends_with(".go") && !name.ends_with("_test.go") && !generated {
                files.insert(path);
            }
        }
        Ok(files.into_iter().collect())
    }
}
