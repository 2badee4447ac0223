//! Checks that each module imports only those that `lib.rs` lists before it.

use std::fs;
use std::path::{Path, PathBuf};

fn sources(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flat_map(|entry| sources(&entry.unwrap().path()));
    entries.chain(Some(path.with_extension("rs")).filter(|file| file.is_file())).collect()
}

#[test]
fn no_import_runs_upward() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let (_, list) = include_str!("lib.rs").split_once("//! # Layers").unwrap();
    let list = list
        .lines()
        .skip(2)
        .take_while(|line| line.starts_with("//! "))
        .flat_map(|line| line.split('`').skip(1).step_by(2));
    let order = Vec::from_iter(list);
    let mut upward = Vec::new();
    for (index, module) in order.iter().enumerate() {
        let files = sources(&root.join(module));
        assert!(!files.is_empty(), "there is no module {module}");
        for file in files.iter().filter(|file| !file.to_string_lossy().ends_with("tests.rs")) {
            let text = fs::read_to_string(file).unwrap();
            let code = text
                .split("#[cfg(test)]\nmod tests {")
                .next()
                .unwrap()
                .lines()
                .filter(|line| !line.trim().starts_with("//"));
            for rest in code.flat_map(|line| line.split("crate::").skip(1)) {
                let imported = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
                if !imported.is_empty() && !order[..=index].contains(&imported) {
                    upward.push(format!("{}: {imported}", file.display()));
                }
            }
        }
    }
    assert_eq!(upward, [""; 0]);
}
