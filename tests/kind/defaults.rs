//! Defaults of kind's own image on which projects rely.

use crate::cluster::{Cluster, Release};

const NODE: &str = "plain-control-plane";
const DATABASE: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: database}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 999, fsGroup: 999}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
    - name: database
      image: debian:trixie-slim
      command: [sh, -c, 'mkdir -pm 700 /data/files; stat --format mode=%a. /data/files']
      volumeMounts: [{name: data, mountPath: /data}]
";

#[test]
fn registries_and_volumes_behave_as_with_kinds_own_image() -> anyhow::Result<()> {
    let cluster = Cluster::create(Release::Current, "plain", "")?;

    // These are the steps of kind's guide to a local registry. The error shows where the pull went.
    let hosts =
        format!("docker exec -i {NODE} install -D /dev/stdin /etc/containerd/certs.d/localhost:5001/hosts.toml");
    cluster.pipe("[host.'http://127.0.0.1:5002']", &hosts)?;
    cluster.until(&format!("docker exec {NODE} crictl pull localhost:5001/app 2>&1 || true"), "127.0.0.1:5002")?;

    cluster.run("kind load docker-image debian:trixie-slim")?;
    for _ in 0..2 {
        cluster.pipe(DATABASE, "kubectl apply -f -")?;
        cluster.until("kubectl logs database", "mode=")?;
        assert_eq!(cluster.run("kubectl logs database")?, "mode=700.");
        cluster.run("kubectl delete pod database")?;
    }
    Ok(())
}
