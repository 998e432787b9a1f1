# A production cluster. Prerequisites:
#   - The Secret orders-certificate in the same namespace, with tls.crt, tls.key and ca.crt. No member starts without it.
#     The required names are in docs/operations/certificates.md. Members reload a new certificate without a restart.
#     To have cert-manager issue it instead, set tls.mode to CertManager and add an issuerRef.
#   - The Prometheus operator's CRDs. Without them the condition Monitored is False, and everything else works.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: messaging
value: 100000
description: Under node pressure, brokers are evicted after their clients.
---
apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: orders
spec:
  replicas: 3                # tolerates one failure; five tolerate two
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 1Gi}    # no CPU limit, because a throttled member misses elections
  storage:
    size: 20Gi               # can be expanded online if the StorageClass allows it
    # className: fast        # low-latency disks, because every publish waits for an fsync
  tls:
    mode: Secret
    secretName: orders-certificate
  scheduling:
    priorityClassName: messaging
    topologySpreadConstraints:
      - maxSkew: 1           # never two members on one node, because they would be lost together
        minDomains: 3        # as many as replicas; otherwise two members may share a node if there are only two nodes
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
        labelSelector: {matchLabels: {sybline.io/cluster: orders}}
      - maxSkew: 1           # over zones if possible; a disk may be tied to its zone
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {sybline.io/cluster: orders}}
  restarts:
    windows:                 # maintenance windows for rolling restarts
      - {days: [Tue, Thu], start: "03:00", hours: 2, timeZone: Europe/Berlin}
  monitoring:
    podMonitor: true
    labels: {release: prometheus}    # what your Prometheus selects by
  networkPolicy:
    clients:                 # only the pods that publish or consume; the operator and the members need no entry
      - namespaceSelector: {}
        podSelector: {matchLabels: {sybline.io/client: orders}}
    metrics:
      - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
