package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

// A member is a store process with a small disk of its own.
type member struct {
	host int
	// The flags that name its cluster, as at its first start.
	initial []string
	binary  string
	disk    disk
	log     string
	process *exec.Cmd
	exited  chan struct{}

	connection *grpc.ClientConn
	pb.KVClient
	pb.WatchClient
	pb.ClusterClient
	pb.MaintenanceClient
}

func newMember(host int, binary, logs string) (*member, error) {
	m := &member{host: host, binary: binary}
	disk, err := newDisk(filepath.Join(logs, m.name()))
	if err != nil {
		return nil, err
	}
	m.disk, m.log = disk, filepath.Join(logs, m.name()+".log")
	retry := backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond}
	connection, err := grpc.NewClient("passthrough:///"+address(host)+":2379", grpc.WithNoProxy(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDisableRetry(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(256<<20)),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: time.Second}))
	if err != nil {
		return nil, err
	}
	m.connection, m.KVClient, m.WatchClient = connection, pb.NewKVClient(connection), pb.NewWatchClient(connection)
	m.ClusterClient, m.MaintenanceClient = pb.NewClusterClient(connection), pb.NewMaintenanceClient(connection)
	return m, nil
}

func (m *member) name() string    { return fmt.Sprintf("store-%d", m.host+1) }
func (m *member) peerURL() string { return "http://" + address(m.host) + ":2380" }

func (m *member) start() error {
	log, err := os.OpenFile(m.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	client := "http://" + address(m.host) + ":2379"
	m.process = exec.Command("nsenter", append([]string{
		"--net=/run/netns/" + namespace(m.host), m.binary,
		"--name=" + m.name(), "--data-dir=" + m.disk.path("data"), "--snapshot-count=100",
		"--listen-client-urls=" + client, "--advertise-client-urls=" + client,
		"--listen-peer-urls=" + m.peerURL(), "--initial-advertise-peer-urls=" + m.peerURL(),
	}, m.initial...)...)
	m.process.Stdout, m.process.Stderr = log, log
	if err := m.process.Start(); err != nil {
		return err
	}
	process, exited := m.process, make(chan struct{})
	m.exited = exited
	go func() {
		_ = process.Wait()
		close(exited)
	}()
	return nil
}

func (m *member) running() bool {
	select {
	case <-m.exited:
		return false
	default:
		return m.process != nil
	}
}

// signal ignores a process that has exited, which awaitHealthy reports.
func (m *member) signal(signal syscall.Signal) {
	_ = m.process.Process.Signal(signal)
}

func (m *member) stop(signal syscall.Signal) {
	if m.process != nil {
		m.signal(signal)
		<-m.exited
	}
}

func (m *member) wipe() error {
	return m.disk.remove("data")
}

func (m *member) close() {
	m.stop(syscall.SIGKILL)
	_ = m.connection.Close()
	m.disk.close()
}
