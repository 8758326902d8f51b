# Three web servers with clients, to try Rollcall with: docs/services.md says how to let one of them hang.
apiVersion: v1
kind: Namespace
metadata: {name: rollcall-try}
---
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: web, namespace: rollcall-try}
spec:
  servers:
    selector: {matchLabels: {app: web}}
    port: 8080
    probe: {http: {path: /}}
    failover: {mode: Automatic, sever: {after: 4s}}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: rollcall-try}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: rollcall-try}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: busybox:stable
          imagePullPolicy: IfNotPresent
          # A signal from inside the pod can't stop its first process, so the server is the second one.
          command: [sh, -c, "mkdir /tmp/www && echo works > /tmp/www/index.html && httpd -f -p 8080 -h /tmp/www & wait"]
          ports: [{containerPort: 8080}]
          readinessProbe: {httpGet: {path: /, port: 8080}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: clients, namespace: rollcall-try}
spec:
  selector: {matchLabels: {app: clients}}
  template:
    metadata: {labels: {app: clients}}
    spec:
      containers:
        - name: clients
          image: busybox:stable
          imagePullPolicy: IfNotPresent
          # Ten clients keep a connection open, and reconnect after it was closed.
          command: [sh, -c, "for i in $(seq 10); do while true; do sleep 45 | nc web 80; sleep 1; done & done; wait"]
