package main

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

// testInformer checks that an informer sees another client's changes.
func testInformer(ctx context.Context, client kubernetes.Interface) {
	maps := client.CoreV1().ConfigMaps(namespace)
	create := func(name string) {
		_, err := maps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
		check("create "+name, err)
	}
	create("before")

	factory := informers.NewSharedInformerFactoryWithOptions(client, 0, informers.WithNamespace(namespace))
	informer := factory.Core().V1().ConfigMaps()
	events := make(chan string, 100)
	_, err := informer.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { events <- "added " + object.(*corev1.ConfigMap).Name },
		UpdateFunc: func(_, object any) { events <- "updated to " + object.(*corev1.ConfigMap).Data["k"] },
		DeleteFunc: func(object any) { events <- "deleted " + object.(*corev1.ConfigMap).Name },
	})
	check("add an event handler", err)
	next := func(want string) {
		select {
		case event := <-events:
			expect("event", event, want)
		case <-ctx.Done():
			fail(want, ctx.Err())
		}
	}
	stop, cancel := context.WithCancel(ctx)
	defer factory.Shutdown()
	defer cancel()
	factory.Start(stop.Done())
	if !cache.WaitForCacheSync(ctx.Done(), informer.Informer().HasSynced) {
		fail("cache sync", fmt.Errorf("timed out"))
	}
	next("added before")
	create("after")
	next("added after")
	_, err = maps.Patch(ctx, "after", types.MergePatchType, []byte(`{"data":{"k":"v"}}`), metav1.PatchOptions{})
	check("patch it", err)
	next("updated to v")
	check("delete it", maps.Delete(ctx, "after", metav1.DeleteOptions{}))
	next("deleted after")
	cached, err := informer.Lister().ConfigMaps(namespace).Get("before")
	check("get from the cache", err)
	expect("its name", cached.Name, "before")
}
