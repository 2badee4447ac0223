//! A developer's images: pulling with their own login, and freeing the disk again.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    path::Path,
    sync::{Arc, Mutex},
};

use anyhow::ensure;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use trireme_testkit::{Cluster, poll, trireme_binary};

use crate::{
    host::{hide_directory, sh},
    support::{LONG_TIMEOUT, wait_for_ready_pods, without_add_ons},
};

/// A registry that asks for a login, and has no image.
struct Registry {
    host: String,
    /// The path and the decoded login of each request that had one.
    logins: Arc<Mutex<Vec<String>>>,
}

impl Registry {
    fn start() -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let registry = Self { host: format!("localhost:{}", listener.local_addr()?.port()), logins: Arc::default() };

        let logins = registry.logins.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut reader = BufReader::new(&stream);
                // containerd may try TLS first, and uses HTTP once that is answered in HTTP.
                let is_tls = reader.fill_buf().is_ok_and(|bytes| bytes.first() == Some(&0x16));
                let lines = reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let head = if is_tls { Vec::new() } else { Vec::from_iter(lines) };

                let login = head.iter().find_map(|line| line.strip_prefix("Authorization: Basic "));
                let status = if login.is_some() { "404 Not Found" } else { "401 Unauthorized" };
                if let Some(login) = login {
                    let login = String::from_utf8(BASE64_STANDARD.decode(login).unwrap()).unwrap();
                    logins.lock().unwrap().push(format!("{} {login}", head[0]));
                }
                let headers = "WWW-Authenticate: Basic realm=\"test\"\r\nContent-Length: 0\r\nConnection: close";
                let _disconnected = write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\n\r\n");
            }
        });
        Ok(registry)
    }

    fn expect_login(&self, cluster: &Cluster, repository: &str, login: &str) -> anyhow::Result<()> {
        poll::until("a Pod", LONG_TIMEOUT, || {
            cluster.kubectl(&format!("run {repository} --image {}/{repository}:1", self.host))?.ok()
        })?;
        poll::until(login, LONG_TIMEOUT, || {
            let logins = self.logins.lock().unwrap();
            ensure!(logins.iter().any(|line| line.contains(repository) && line.ends_with(login)), "{logins:?}");
            Ok(())
        })
    }
}

/// Runs a script in which `t` is `trireme` for this cluster.
fn script(cluster: &Cluster, directory: &Path, script: &str) -> anyhow::Result<String> {
    let (trireme, state) = (trireme_binary()?, cluster.state());
    let (trireme, state, directory) = (trireme.display(), state.display(), directory.display());
    sh(&format!("cd {directory}; t() {{ {trireme} \"$@\" --state-dir {state}; }}\n{script}"))
}

#[test]
fn nodes_pull_with_the_developers_login_and_images_can_be_removed() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path();
    let search_path = format!("{}:{}", path.display(), std::env::var("PATH")?);
    let options = without_add_ons("--no-console --docker-login");
    let cluster = Cluster::new(options.env("DOCKER_CONFIG", &path.to_string_lossy()).env("PATH", &search_path))?;
    let registry = Registry::start()?;

    fs::write(path.join("config.json"), json!({"auths": {&registry.host: {}}, "credsStore": "test"}).to_string())?;
    fs::write(
        path.join("docker-credential-test"),
        "#!/bin/sh\ncat >/dev/null; echo '{\"Username\": \"ann\", \"Secret\": \"s3cret\"}'\n",
    )?;
    script(&cluster, path, "chmod +x docker-credential-test")?;
    assert!(!cluster.start()?.contains("s3cret"));
    registry.expect_login(&cluster, "first", "ann:s3cret")?;

    // The file in the kubelet's directory needs no restart.
    let own = json!({"auths": {&registry.host: {"auth": BASE64_STANDARD.encode("bob:pw")}}});
    fs::write(cluster.state().join("nodes/1/kubelet/config.json"), own.to_string())?;
    registry.expect_login(&cluster, "second", "bob:pw")?;

    remove_images(&cluster, path)?;
    keep_a_reloaded_image_that_a_pod_names(&cluster, path)
}

fn keep_a_reloaded_image_that_a_pod_names(cluster: &Cluster, directory: &Path) -> anyhow::Result<()> {
    let trireme = trireme_binary()?;
    let copy_of_echo = "image export .; mkdir copy; cd copy; tar -xf ../echo.tar
        sed -i s,trireme.local/echo,docker.io/library/app,g *.json; tar -cf ../copy.tar *; t image load ../copy.tar";
    script(cluster, directory, &format!("{} {copy_of_echo}", trireme.display()))?;
    cluster.kubectl("run app --image app:1")?.ok()?;
    wait_for_ready_pods(cluster, "run=app", 1)?;

    let refusal = script(cluster, directory, "t image load app.tar; ! t image remove app:1 2>&1")?;
    assert!(refusal.contains("the Pod default/app on node-1 uses"), "{refusal}");
    Ok(())
}

fn remove_images(cluster: &Cluster, directory: &Path) -> anyhow::Result<()> {
    let run = |text: &str| script(cluster, directory, text);
    let sources = || {
        let images: Vec<Value> = serde_json::from_str(&run("t image list -o json")?)?;
        let mut sources = Vec::from_iter(images.iter().map(|image| image["source"].as_str().unwrap().to_owned()));
        sources.retain(|source| source != "BuiltIn");
        sources.sort();
        anyhow::Ok(sources)
    };
    let before = sources()?;

    // The second build takes the name of the first.
    run(r#"for build in 1 2; do
        echo $build >version; tar -cf layer.tar version; layer=sha256:$(sha256sum <layer.tar | cut -c-64)
        echo '{"os": "linux", "rootfs": {"type": "layers", "diff_ids": ["'$layer'"]}}' |
            sed "s/{/{\"architecture\": \"$(dpkg --print-architecture)\", /" >image.json
        echo '[{"Config": "image.json", "RepoTags": ["app:1"], "Layers": ["layer.tar"]}]' >manifest.json
        tar -cf app.tar manifest.json image.json layer.tar; t image load app.tar
    done"#)?;
    poll::until("both builds", LONG_TIMEOUT, || {
        ensure!(sources()?.len() == before.len() + 2, "{}", run("t image list")?);
        Ok(())
    })?;

    assert!(run("! t image remove app:1 trireme.local/pause:1 2>&1")?.contains("is built in"));
    assert_eq!(run("t image prune")?.lines().count(), 1);
    assert!(run("t image ls")?.contains("docker.io/library/app:1"));
    assert_eq!(run("t image rm app:1")?, "removed docker.io/library/app:1 from node-1\n");

    // Neither the agent nor the next start brings it back.
    cluster.start()?;
    assert_eq!(sources()?, before);
    assert_eq!(run(&format!("find {}/loaded-images -name '*.tar'", cluster.state().display()))?, "");
    Ok(())
}

#[test]
fn a_full_disk_is_named() -> anyhow::Result<()> {
    let cluster = Cluster::new(without_add_ons("--nodes 0 --only store,apiserver"))?;
    let state = cluster.state();
    hide_directory(&state.to_string_lossy())?;
    let run = |text: &str| script(&cluster, &state, text);
    run("mount -o remount,size=100m,mode=700 .; chmod 700 .")?;
    cluster.start()?;

    run("! cat /dev/zero >filler")?;
    let status = run("! t status");
    let why = run(&format!("KUBECONFIG=kubeconfig {} why || true", trireme_binary()?.display()));
    run("rm filler; t down; umount --lazy $PWD")?;

    for output in [status?, why?] {
        assert!(output.contains(&format!("the disk of {} is full", state.display())), "{output}");
    }
    Ok(())
}
