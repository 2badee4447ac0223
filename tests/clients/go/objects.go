package main

import (
	"context"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/retry"
)

func deployment() *appsv1.Deployment {
	replicas, surge := int32(2), intstr.FromString("50%")
	labels := map[string]string{"app": "web"}
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Labels: labels},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas,
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Strategy: appsv1.DeploymentStrategy{RollingUpdate: &appsv1.RollingUpdateDeployment{MaxSurge: &surge}},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec: corev1.PodSpec{Containers: []corev1.Container{{
					Name:  "web",
					Image: "web:1",
					Resources: corev1.ResourceRequirements{
						Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")},
					},
				}}},
			},
		},
	}
}

// testCRUD creates, reads, lists, updates and deletes objects.
func testCRUD(ctx context.Context, client kubernetes.Interface) {
	deployments := client.AppsV1().Deployments(namespace)
	desired := deployment()
	created, err := deployments.Create(ctx, desired, metav1.CreateOptions{})
	check("create a deployment", err)
	expect("image", created.Spec.Template.Spec.Containers[0].Image, "web:1")
	expect("surge", created.Spec.Strategy.RollingUpdate.MaxSurge.String(), "50%")
	expect("default maxUnavailable", created.Spec.Strategy.RollingUpdate.MaxUnavailable.String(), "25%")
	expect("cpu", created.Spec.Template.Spec.Containers[0].Resources.Requests.Cpu().MilliValue(), 100)
	expect("creationTimestamp is zero", created.CreationTimestamp.IsZero(), false)
	_, err = deployments.Create(ctx, desired, metav1.CreateOptions{})
	expect("a duplicate is rejected", errors.IsAlreadyExists(err), true)

	got, err := deployments.Get(ctx, "web", metav1.GetOptions{})
	check("get it", err)
	expect("it equals the created object", equality.Semantic.DeepEqual(got, created), true)
	_, err = deployments.Get(ctx, "nothing", metav1.GetOptions{})
	expect("a missing object is not found", errors.IsNotFound(err), true)

	patched, err := deployments.Patch(ctx, "web", types.StrategicMergePatchType,
		[]byte(`{"spec":{"template":{"spec":{"containers":[{"name":"web","image":"web:2"}]}}}}`), metav1.PatchOptions{})
	check("patch it", err)
	expect("the new image", patched.Spec.Template.Spec.Containers[0].Image, "web:2")
	expect("the generation", patched.Generation, 2)
	got.Spec.Paused = true
	_, err = deployments.Update(ctx, got, metav1.UpdateOptions{})
	expect("a stale update conflicts", errors.IsConflict(err), true)
	check("update it", retry.RetryOnConflict(retry.DefaultRetry, func() error {
		latest, err := deployments.Get(ctx, "web", metav1.GetOptions{})
		if err != nil {
			return err
		}
		latest.Spec.Paused = true
		_, err = deployments.Update(ctx, latest, metav1.UpdateOptions{})
		return err
	}))

	maps := client.CoreV1().ConfigMaps(namespace)
	for n := range 5 {
		_, err := maps.Create(ctx, &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("map-%d", n), Labels: map[string]string{"of": "objects"}},
			BinaryData: map[string][]byte{"bytes": {0, 255, byte(n)}, "none": {}},
		}, metav1.CreateOptions{})
		check("create a config map", err)
	}
	page, err := maps.List(ctx, metav1.ListOptions{LabelSelector: "of=objects", Limit: 3})
	check("list a page", err)
	expect("items of the page", len(page.Items), 3)
	expect("bytes of the third", string(page.Items[2].BinaryData["bytes"]), "\x00\xff\x02")
	// With a selector, the remaining item count is unknown.
	expect("remainingItemCount is set", page.RemainingItemCount != nil, false)
	page, err = maps.List(ctx, metav1.ListOptions{LabelSelector: "of=objects", Limit: 3, Continue: page.Continue})
	check("list the rest", err)
	expect("items of the rest", len(page.Items), 2)

	foreground := metav1.DeletePropagationForeground
	check("delete the deployment with its dependents",
		deployments.Delete(ctx, "web", metav1.DeleteOptions{PropagationPolicy: &foreground, Preconditions: &metav1.Preconditions{UID: &created.UID}}))
	check("delete the config maps",
		maps.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "of=objects"}))
	remaining, err := maps.List(ctx, metav1.ListOptions{LabelSelector: "of=objects"})
	check("list after the deletion", err)
	expect("remaining items", len(remaining.Items), 0)
}
