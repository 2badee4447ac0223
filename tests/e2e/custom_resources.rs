//! Custom resources through kubectl.

use trireme_testkit::{Cluster, Options};

/// The example from the CRD documentation.
pub(crate) const CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: crontabs.stable.example.com}
spec:
  group: stable.example.com
  scope: Namespaced
  names: {plural: crontabs, singular: crontab, kind: CronTab, shortNames: [ct], categories: [all]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}}
    additionalPrinterColumns: [{name: Spec, type: string, jsonPath: .spec.cronSpec}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, properties: {cronSpec: {type: string}, replicas: {type: integer, minimum: 1}}}
          status: {type: object, properties: {replicas: {type: integer}}}
";
pub(crate) const OBJECT: &str = "
apiVersion: stable.example.com/v1
kind: CronTab
metadata: {name: mine}
spec: {cronSpec: '* * * * */5', replicas: 2}
";

#[test]
fn a_custom_resource_is_applied_listed_scaled_and_deleted_with_its_crd() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    cluster.apply(CRD)?;
    cluster.kubectl("wait --for=condition=Established crd/crontabs.stable.example.com --timeout=120s")?.ok()?;
    cluster.apply(OBJECT)?;
    let table = cluster.kubectl("get ct --no-headers")?.ok()?;
    assert!(table.starts_with("mine   * * * * */5"), "{table}");
    assert!(cluster.kubectl("get all")?.ok()?.contains("crontab.stable.example.com/mine"));
    cluster.kubectl("scale ct mine --replicas=3")?.ok()?;
    assert_eq!(cluster.kubectl("get ct mine -o jsonpath={.spec.replicas}")?.ok()?, "3");

    let error = cluster.apply(&OBJECT.replace("replicas: 2", "replicas: 0")).unwrap_err().to_string();
    assert!(error.contains("spec.replicas in body should be greater than or equal to 1"), "{error}");

    cluster.kubectl("delete crd crontabs.stable.example.com --timeout=120s")?.ok()?;
    assert!(cluster.kubectl("get ct")?.ok().is_err());
    Ok(())
}
