# Two web servers with clients, to try Rollcall with: the README says how to let one of them hang.
apiVersion: v1
kind: Namespace
metadata: {name: rollcall-try}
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
  replicas: 2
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
          # Ten clients each send a request every second. They print failures and long waits.
          command:
            - sh
            - -c
            - |
              get() { wget -q -O /dev/null http://web/; }
              until get 2>/dev/null; do sleep 1; done
              touch /tmp/started
              for client in $(seq 10); do
                while sleep 1; do
                  began=$(date +%s)
                  get || { echo "client $client: a request failed"; continue; }
                  waited=$(($(date +%s) - began))
                  [ $waited -lt 2 ] || echo "client $client: answered after $waited s"
                done &
              done
              wait
          startupProbe: {exec: {command: [test, -e, /tmp/started]}, periodSeconds: 1, failureThreshold: 300}
