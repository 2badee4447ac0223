"""HTTP requests to an API server and the recorded responses."""
