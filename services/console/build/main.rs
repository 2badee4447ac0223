//! Bundles `web/` into the assets that the binary embeds.
//!
//! It needs no Node.js: it downloads the packages of `package-lock.json` itself, one of which is esbuild's binary.
#![allow(clippy::print_stdout, reason = "that is how a build script talks to cargo")]

mod packages;
mod settings;

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use settings::Settings;

fn main() -> anyhow::Result<()> {
    println!("cargo::rerun-if-changed=web/src");
    println!("cargo::rerun-if-changed=web/package-lock.json");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let settings = Settings::new(|name| env::var(name).ok(), ureq::Proxy::try_from_env());
    let table = match packages::install(Path::new("web/package-lock.json"), &out, &settings) {
        Ok(esbuild) => bundle(&esbuild, &out)?,
        Err(error) => {
            println!("{}", settings.continue_without_console(&error, &out)?);
            String::new()
        }
    };
    println!("cargo::metadata=has_pages={}", !table.is_empty());
    Ok(fs::write(out.join("assets.rs"), format!("&[{table}]"))?)
}

/// Returns each file's name and compressed content, as Rust.
fn bundle(esbuild: &Path, out: &Path) -> anyhow::Result<String> {
    // Away from a developer's own `node_modules`.
    let (sources, assets) = (out.join("src"), out.join("assets"));
    for directory in [&sources, &assets] {
        let _absent = fs::remove_dir_all(directory);
    }
    copy(Path::new("web/src"), &sources)?;
    let mut command = Command::new(esbuild);
    command.current_dir(out).args(["src/main.tsx", "src/icon.svg", "--outdir=assets", "--loader:.svg=copy"]);
    command.args(["--bundle", "--splitting", "--format=esm", "--target=es2022", "--minify", "--log-level=warning"]);
    command.args(["--jsx=automatic", "--jsx-import-source=preact"]);
    ensure!(command.status().context("failed to run esbuild")?.success(), "esbuild failed");

    let mut table = String::new();
    let mut files = fs::read_dir(&assets)?.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    files.sort();
    for file in files {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&fs::read(&file)?)?;
        fs::write(&file, encoder.finish()?)?;
        writeln!(table, "({:?}, include_bytes!({file:?})),", file.file_name().unwrap_or_default())?;
    }
    Ok(table)
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    if from.is_file() {
        return Ok(fs::copy(from, to).map(drop)?);
    }
    fs::create_dir_all(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()))
    })
}
