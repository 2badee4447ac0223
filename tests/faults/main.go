// Command faults runs real store processes under load and injects faults. Porcupine then checks that the clients' history is
// linearizable, and the watches are checked for order and completeness.
//
// It must be root in network, mount and PID namespaces of its own; `cargo xtask faults` arranges that.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

var (
	store       = flag.String("store", "", "the trireme-store binary")
	upgradeFrom = flag.String("upgrade-from", "", "an older binary to start with, which a rolling upgrade replaces")
	output      = flag.String("output", "", "the directory for logs and for the visualization of a violation")
	count       = flag.Int("count", 500, "the number of faults")
	seed        = flag.Uint64("seed", 1, "the seed of the faults and operations")
)

func main() {
	flag.Parse()
	log.SetFlags(log.Ltime)
	if err := run(); err != nil {
		log.Fatalf("FAILED with seed %d: %v\nThe members' logs are in %s.", *seed, err, *output)
	}
}

func run() error {
	if os.Getpid() != 1 || *store == "" || *output == "" {
		return errors.New("run this with `cargo xtask faults`")
	}
	if err := os.RemoveAll(*output); err != nil {
		return err
	}
	if err := createNetwork(); err != nil {
		return err
	}
	if err := detectsStaleReads(); err != nil {
		return fmt.Errorf("planted stale reads: %w", err)
	}
	return survivesFaults()
}

// detectsStaleReads tests the checker: serializable reads from an isolated member are stale, and must be reported.
func detectsStaleReads() error {
	cluster, err := newCluster(*store, filepath.Join(*output, "planted"), rand.New(rand.NewPCG(*seed, 0)))
	if err != nil {
		return err
	}
	defer cluster.close()
	load := startLoad(cluster, *seed, true)
	if err := cluster.partition(cluster.members()[:1]); err != nil {
		return err
	}
	if err := load.awaitWrites(100); err != nil {
		return err
	}
	if err := errors.Join(cluster.heal(), cluster.awaitHealthy()); err != nil {
		return err
	}
	history, err := load.stop()
	if err != nil {
		return err
	}
	if err := history.checkLinearizable(cluster.logs); !errors.Is(err, errNotLinearizable) {
		return fmt.Errorf("the checker missed them: %v", err)
	}
	log.Print("the checker caught the planted stale reads")
	return nil
}

func survivesFaults() error {
	binary := *store
	if *upgradeFrom != "" {
		binary = *upgradeFrom
	}
	cluster, err := newCluster(binary, filepath.Join(*output, "faults"), rand.New(rand.NewPCG(*seed, 1)))
	if err != nil {
		return err
	}
	defer cluster.close()
	load := startLoad(cluster, *seed, false)
	inject := func(label string, fault fault) error {
		started := time.Now()
		err := fault.inject(cluster, load)
		if err == nil {
			err = cluster.awaitHealthy()
		}
		if err == nil {
			err = load.awaitWrites(10)
		}
		if err != nil {
			return fmt.Errorf("%s %s: %w", label, fault.name, err)
		}
		log.Printf("%s %s (%.1f s)", label, fault.name, time.Since(started).Seconds())
		return load.compact()
	}

	if *upgradeFrom != "" {
		if err := inject("first", fault{"rolling upgrade", rollingUpgrade}); err != nil {
			return err
		}
	}
	// Shuffled rounds, so that even a short run has every kind.
	var round []int
	for n := range *count {
		if n%len(faults) == 0 {
			round = cluster.random.Perm(len(faults))
		}
		if err := inject(fmt.Sprintf("%d/%d", n+1, *count), faults[round[n%len(faults)]]); err != nil {
			return err
		}
	}

	history, err := load.stop()
	if err != nil {
		return err
	}
	if err := errors.Join(history.checkWatches(), history.checkLinearizable(cluster.logs), cluster.checkEqual()); err != nil {
		return err
	}
	if *count >= len(faults) && cluster.countLogged(snapshotInstalled) == 0 {
		return errors.New("no member needed a snapshot, so transfers were not tested")
	}
	log.Printf("%d faults with %d snapshot installs: %d operations are linearizable, and %d watches each saw all %d revisions in order",
		*count, cluster.countLogged(snapshotInstalled),
		len(history.operations), len(history.watches), len(history.watches[0]))
	return nil
}
