"""gRPC requests to etcd and the recorded responses."""
