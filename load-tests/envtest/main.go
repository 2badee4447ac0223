// Starts and stops one envtest environment from KUBEBUILDER_ASSETS, and prints the seconds that each took.
// It is built with the module in tests/clients/go.
package main

import (
	"fmt"
	"log"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

func main() {
	environment := envtest.Environment{ControlPlaneStartTimeout: 2 * time.Minute, ControlPlaneStopTimeout: time.Minute}
	begun := time.Now()
	if _, err := environment.Start(); err != nil {
		log.Fatal("start: ", err)
	}
	started := time.Now()
	if err := environment.Stop(); err != nil {
		log.Fatal("stop: ", err)
	}
	fmt.Println(started.Sub(begun).Seconds(), time.Since(started).Seconds())
}
