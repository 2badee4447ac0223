apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  text: {{ .Values.text }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  selector:
    matchLabels:
      app: {{ .Release.Name }}
  template:
    metadata:
      labels:
        app: {{ .Release.Name }}
      annotations:
        # Rolls the Pods when the text changes.
        checksum/text: {{ .Values.text | sha256sum }}
    spec:
      containers:
        - name: echo
          image: trireme.local/echo:1
          readinessProbe:
            httpGet:
              path: /readyz
              port: 8080
            periodSeconds: 1
          volumeMounts:
            - name: text
              mountPath: /served
      volumes:
        - name: text
          configMap:
            name: {{ .Release.Name }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  selector:
    app: {{ .Release.Name }}
  ports:
    - port: 80
      targetPort: 8080
---
apiVersion: clients.trireme.test/v1
kind: Greeting
metadata:
  name: {{ .Release.Name }}
spec:
  text: {{ .Values.text }}
