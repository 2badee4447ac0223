import io.fabric8.kubernetes.api.model.ConfigMap;
import io.fabric8.kubernetes.api.model.ConfigMapBuilder;
import io.fabric8.kubernetes.api.model.EventBuilder;
import io.fabric8.kubernetes.api.model.IntOrString;
import io.fabric8.kubernetes.api.model.Namespaced;
import io.fabric8.kubernetes.api.model.ObjectMeta;
import io.fabric8.kubernetes.api.model.ObjectMetaBuilder;
import io.fabric8.kubernetes.api.model.Quantity;
import io.fabric8.kubernetes.api.model.Service;
import io.fabric8.kubernetes.api.model.ServiceBuilder;
import io.fabric8.kubernetes.api.model.apps.Deployment;
import io.fabric8.kubernetes.api.model.apps.DeploymentBuilder;
import io.fabric8.kubernetes.client.CustomResource;
import io.fabric8.kubernetes.model.annotation.Group;
import io.fabric8.kubernetes.model.annotation.Version;
import io.javaoperatorsdk.operator.Operator;
import io.javaoperatorsdk.operator.api.config.LeaderElectionConfiguration;
import io.javaoperatorsdk.operator.api.reconciler.Cleaner;
import io.javaoperatorsdk.operator.api.reconciler.Context;
import io.javaoperatorsdk.operator.api.reconciler.ControllerConfiguration;
import io.javaoperatorsdk.operator.api.reconciler.DeleteControl;
import io.javaoperatorsdk.operator.api.reconciler.Reconciler;
import io.javaoperatorsdk.operator.api.reconciler.UpdateControl;
import io.javaoperatorsdk.operator.api.reconciler.Workflow;
import io.javaoperatorsdk.operator.api.reconciler.dependent.Dependent;
import io.javaoperatorsdk.operator.processing.dependent.kubernetes.CRUDKubernetesDependentResource;
import java.util.Map;

/** Keeps a ConfigMap, a Deployment and a Service for each Site, as dependent resources. */
public class SiteOperator {
  static final String POD = System.getenv("HOSTNAME");

  public static void main(String[] arguments) throws InterruptedException {
    var election = new LeaderElectionConfiguration("site-operator", "default", POD);
    var operator = new Operator(options -> options.withLeaderElectionConfiguration(election));
    operator.register(new SiteReconciler());
    operator.start();
    Thread.currentThread().join();
  }

  public record Spec(String html, int replicas) {}

  public record Status(Long observedGeneration, Integer readyReplicas, String reconciledBy) {}

  @Group("programs.trireme.test")
  @Version("v1")
  public static class Site extends CustomResource<Spec, Status> implements Namespaced {}

  static ObjectMeta nameOf(Site site) {
    return new ObjectMetaBuilder()
        .withName(site.getMetadata().getName())
        .withNamespace(site.getMetadata().getNamespace())
        .build();
  }

  static Map<String, String> labelsOf(Site site) {
    return Map.of("site", site.getMetadata().getName());
  }

  @ControllerConfiguration(name = "sites")
  @Workflow(
      dependents = {
        @Dependent(name = "page", type = Page.class),
        @Dependent(type = Servers.class, dependsOn = "page"),
        @Dependent(type = Address.class)
      })
  public static class SiteReconciler implements Reconciler<Site>, Cleaner<Site> {
    @Override
    public UpdateControl<Site> reconcile(Site site, Context<Site> context) {
      var ready =
          context
              .getSecondaryResource(Deployment.class)
              .map(Deployment::getStatus)
              .map(status -> status.getReadyReplicas())
              .orElse(0);

      var patch = new Site();
      patch.setMetadata(nameOf(site));
      patch.setStatus(new Status(site.getMetadata().getGeneration(), ready, POD));
      return UpdateControl.patchStatus(patch);
    }

    @Override
    public DeleteControl cleanup(Site site, Context<Site> context) {
      var event =
          new EventBuilder()
              .withMetadata(nameOf(site))
              .withReason("CleanedUp")
              .withNewInvolvedObject()
              .withKind(site.getKind())
              .withNamespace(site.getMetadata().getNamespace())
              .withName(site.getMetadata().getName())
              .endInvolvedObject()
              .build();
      context.getClient().resource(event).serverSideApply();
      return DeleteControl.defaultDelete();
    }
  }

  public static class Page extends CRUDKubernetesDependentResource<ConfigMap, Site> {
    @Override
    protected ConfigMap desired(Site site, Context<Site> context) {
      return new ConfigMapBuilder()
          .withMetadata(nameOf(site))
          .addToData("index.html", site.getSpec().html())
          .build();
    }
  }

  public static class Servers extends CRUDKubernetesDependentResource<Deployment, Site> {
    @Override
    protected Deployment desired(Site site, Context<Site> context) {
      return new DeploymentBuilder()
          .withMetadata(nameOf(site))
          .withNewSpec()
          .withReplicas(site.getSpec().replicas())
          .withNewSelector().withMatchLabels(labelsOf(site)).endSelector()
          .withNewTemplate()
          .withNewMetadata().withLabels(labelsOf(site)).endMetadata()
          .withNewSpec()
          .addNewContainer()
          .withName("web")
          .withImage("trireme.local/echo:1")
          .addNewPort().withContainerPort(8080).endPort()
          .withNewResources().addToRequests("cpu", new Quantity("0.01")).endResources()
          .addNewVolumeMount().withName("page").withMountPath("/page").endVolumeMount()
          .endContainer()
          .addNewVolume()
          .withName("page")
          .withNewConfigMap().withName(site.getMetadata().getName()).endConfigMap()
          .endVolume()
          .endSpec()
          .endTemplate()
          .endSpec()
          .build();
    }

    /** The SDK compares by managed fields. The log shows whether it saw a difference. */
    @Override
    public Deployment update(Deployment actual, Deployment desired, Site site, Context<Site> context) {
      System.out.println("updating the Deployment");
      return super.update(actual, desired, site, context);
    }
  }

  public static class Address extends CRUDKubernetesDependentResource<Service, Site> {
    @Override
    protected Service desired(Site site, Context<Site> context) {
      return new ServiceBuilder()
          .withMetadata(nameOf(site))
          .withNewSpec()
          .withSelector(labelsOf(site))
          .addNewPort().withPort(80).withTargetPort(new IntOrString(8080)).endPort()
          .endSpec()
          .build();
    }
  }
}
