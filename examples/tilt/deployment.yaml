apiVersion: apps/v1
kind: Deployment
metadata:
  name: hello
spec:
  selector:
    matchLabels:
      app: hello
  template:
    metadata:
      labels:
        app: hello
    spec:
      # BusyBox's server ignores SIGTERM as PID 1.
      terminationGracePeriodSeconds: 1
      containers:
        - name: hello
          image: hello
          ports:
            - containerPort: 8000
