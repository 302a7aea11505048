# The address for clients. TLS passes through to the gateways.
apiVersion: v1
kind: Service
metadata:
  name: skein-gateways
spec:
  type: LoadBalancer
  # Keeps the clients' addresses, to which the abuse limits apply.
  externalTrafficPolicy: Local
  selector: { app.kubernetes.io/name: skein, app.kubernetes.io/component: gateway }
  ports:
    - { name: clients, port: 7400, targetPort: clients }
    - { name: https, port: 7401, targetPort: https }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: skein-gateway
spec:
  replicas: 2
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  selector:
    matchLabels: { app.kubernetes.io/name: skein, app.kubernetes.io/component: gateway }
  template:
    metadata:
      labels: { app.kubernetes.io/name: skein, app.kubernetes.io/component: gateway }
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: skein, app.kubernetes.io/component: gateway }
      containers:
        - name: skein
          image: skein
          args: [server, --config, /etc/skein/gateway/skein.toml]
          envFrom:
            - configMapRef: { name: skein-settings }
          env:
            # Connections still arrive after SIGTERM, until every proxy and balancer has dropped the pod.
            - { name: SKEIN_DRAIN_DELAY, value: 10s }
            # If your balancer hides the clients' addresses, have it send the PROXY header, and list its addresses:
            # - { name: SKEIN_ABUSE__PROXY_PROTOCOL_FROM, value: 10.0.1.0/24 }
            # - { name: SKEIN_ABUSE__HTTP_PROXY_PROTOCOL_FROM, value: 10.0.1.0/24 }
          ports:
            - { name: clients, containerPort: 7400 }
            - { name: https, containerPort: 7401 }
            - { name: metrics, containerPort: 7405 }
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          # /healthz also answers while the process starts, however long that takes.
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: gateway, mountPath: /etc/skein/gateway, readOnly: true }
      # Mode 288 is 0440.
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: gateway, secret: { secretName: skein-gateway, defaultMode: 288 } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: skein-gateways
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: skein, app.kubernetes.io/component: gateway }
