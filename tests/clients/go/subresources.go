package main

import (
	"context"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
)

// testSubresourcesAndDiscovery exercises subresources, reviews, metadata-only requests and discovery.
func testSubresourcesAndDiscovery(ctx context.Context, client kubernetes.Interface, partial metadata.Interface) {
	deployments := client.AppsV1().Deployments(namespace)
	desired := deployment()
	desired.Name = "scaled"
	_, err := deployments.Create(ctx, desired, metav1.CreateOptions{})
	check("create a deployment", err)
	scale, err := deployments.GetScale(ctx, "scaled", metav1.GetOptions{})
	check("get its scale", err)
	expect("selector", scale.Status.Selector, "app=web")
	scale.Spec.Replicas = 5
	scale, err = deployments.UpdateScale(ctx, "scaled", scale, metav1.UpdateOptions{})
	check("scale it", err)
	expect("replicas", scale.Spec.Replicas, 5)

	accounts := client.CoreV1().ServiceAccounts(namespace)
	_, err = accounts.Create(ctx, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "robot"}}, metav1.CreateOptions{})
	check("create a service account", err)
	token, err := accounts.CreateToken(ctx, "robot", &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	check("create a token", err)
	review, err := client.AuthenticationV1().TokenReviews().Create(ctx,
		&authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: token.Status.Token}}, metav1.CreateOptions{})
	check("review it", err)
	expect("username", review.Status.User.Username, "system:serviceaccount:"+namespace+":robot")
	access, err := client.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{
			User:               review.Status.User.Username,
			Extra:              map[string]authorizationv1.ExtraValue{"k": {"v", "w"}},
			ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: "delete", Resource: "nodes"},
		},
	}, metav1.CreateOptions{})
	check("review its access", err)
	expect("it may delete nodes", access.Status.Allowed, false)

	list, err := partial.Resource(corev1.SchemeGroupVersion.WithResource("serviceaccounts")).
		Namespace(namespace).List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=robot"})
	check("list metadata", err)
	expect("items", len(list.Items), 1)
	expect("name", list.Items[0].Name, "robot")

	resources, err := client.Discovery().ServerResourcesForGroupVersion("apps/v1")
	check("discover apps/v1", err)
	for _, resource := range resources.APIResources {
		if resource.Name == "deployments" {
			expect("verbs", len(resource.Verbs), 8)
			return
		}
	}
	expect("deployments are discovered", false, true)
}
