# A static Pod, so that history and traces are there while the scheduler or the controllers are down.
apiVersion: v1
kind: Pod
metadata:
  name: trireme-recorder
  namespace: trireme-system
  labels: {component: trireme-recorder}
spec:
  hostNetwork: true
  priority: 2000001000
  priorityClassName: system-node-critical
  containers:
    - name: recorder
      image: trireme.local/system:kind
      workingDir: /etc/kubernetes/pki/trireme-recorder
      command:
        - trireme-recorder
        - --kubeconfig=recorder.conf
        - --database-url=sqlite:///var/lib/trireme-recorder/recorder.db
        - --tls-cert-file=recorder-serving.crt
        - --tls-private-key-file=recorder-serving.key
        - --tls-ca-file=ca.crt
        - --requestheader-client-ca-file=front-proxy-ca.crt
        - --requestheader-allowed-names=front-proxy-client
      resources:
        requests: {cpu: 25m}
      livenessProbe:
        httpGet: {host: 127.0.0.1, port: 10264, path: /livez}
        timeoutSeconds: 15
        failureThreshold: 8
      volumeMounts:
        - {name: credentials, mountPath: /etc/kubernetes/pki/trireme-recorder, readOnly: true}
        - {name: data, mountPath: /var/lib/trireme-recorder}
  volumes:
    - name: credentials
      hostPath: {path: /etc/kubernetes/pki/trireme-recorder}
    - name: data
      hostPath: {path: /var/lib/trireme-recorder, type: DirectoryOrCreate}
