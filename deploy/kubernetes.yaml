# Three nodes with TLS that form a cluster by themselves. docs/deployment.md has the commands that create the secret.
apiVersion: v1
kind: Service
metadata:
  name: pynori
  labels: {app.kubernetes.io/name: pynori}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # nodes must find each other before they are ready
  selector: {app.kubernetes.io/name: pynori}
  ports:
    - {name: https, port: 8080}
    - {name: grpc, port: 6000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pynori
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: pynori}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pynori
spec:
  serviceName: pynori
  replicas: 3
  podManagementPolicy: Parallel  # the seed nodes found a cluster only when all of them run
  minReadySeconds: 20  # an updated node catches up before the next one stops
  selector:
    matchLabels: {app.kubernetes.io/name: pynori}
  template:
    metadata:
      labels: {app.kubernetes.io/name: pynori}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false  # their variables begin with PYNORI_, like settings
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: pynori}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: pynori}
      containers:
        - name: pynori
          image: pynori:0.5.0
          args: [serve, "--url=https://0.0.0.0:8080"]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: DOMAIN, value: "pynori.$(NAMESPACE).svc"}
            - {name: PYNORI_NODE_ID, value: "$(POD)"}
            - {name: PYNORI_PUBLIC_URL, value: "https://$(POD).$(DOMAIN):8080"}
            - {name: PYNORI_RPC_ADDR, value: "0.0.0.0:6000"}
            - {name: PYNORI_PUBLIC_RPC_ADDR, value: "$(POD).$(DOMAIN):6000"}
            - name: PYNORI_SEED_NODES
              value: "pynori-0.$(DOMAIN):8080,pynori-1.$(DOMAIN):8080,pynori-2.$(DOMAIN):8080"
            - {name: PYNORI_SETTINGS, value: /certificates/settings.json}  # it names the administrator's certificate
            - {name: PYNORI_SECURITY_CERTIFICATE_PATH, value: /certificates/server.pfx}
          ports:
            - {name: https, containerPort: 8080}
            - {name: health, containerPort: 8081}
            - {name: grpc, containerPort: 6000}
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 5
            failureThreshold: 360  # half an hour, for the recovery of large journals
          livenessProbe:
            httpGet: {path: /livez, port: health}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: certificates, mountPath: /certificates, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: certificates
          secret: {secretName: pynori, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
